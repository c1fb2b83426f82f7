/** Who asks; shown by `query()`. */
export interface Client {
  readonly clientId: string;
  /** The machine, and behind a tab the label of the request if it has one: engines keep it as it is. */
  readonly host: string;
  readonly pid: number;
}
