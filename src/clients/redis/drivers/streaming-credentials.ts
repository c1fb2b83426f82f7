/**
 * A connection's subscription to the streaming credentials provider of node-redis. The driver keeps it when the socket
 * ends, and version 5 cannot be made to dispose of it afterwards. The provider's refresh timer then keeps the process
 * alive.
 */

interface Subscription {
  dispose(): void;
}

export interface CredentialsProvider {
  readonly type: string;
  subscribe(listener: object): Promise<[credentials: object, subscription: Subscription]>;
  onReAuthenticationError(error: unknown): void;
}

/** Returns a provider whose subscriptions end when `ended` aborts. Other kinds of provider have none. */
export function subscribedUntil(
  ended: AbortSignal,
  provider: CredentialsProvider | undefined,
): CredentialsProvider | undefined {
  if (provider?.type !== "streaming-credentials-provider") return provider;
  return {
    type: provider.type,
    onReAuthenticationError: (error) => provider.onReAuthenticationError(error),
    subscribe: async (listener) => {
      const [credentials, subscription] = await provider.subscribe(listener);
      if (ended.aborted) subscription.dispose();
      else ended.addEventListener("abort", () => subscription.dispose());
      return [credentials, { dispose: () => {} }];
    },
  };
}
