/** The client that made a request, as shown by `query()`. */
export interface Client {
  readonly clientId: string;
  /** The host name, followed by a tab and the request's label if it has one. Engines store it unchanged. */
  readonly host: string;
  readonly pid: number;
}

export const MAX_LABEL_LENGTH = 100;
