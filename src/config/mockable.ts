/**
 * Types for functions that accept a URL straight from `process.env`, and reject a missing one at run time. Mocks and
 * wrappers that are declared with `typeof` must compile whether or not they handle `undefined`, because released
 * programs do both. test/types/mocks.ts lists the cases.
 */

/**
 * The function type `F`, with `MissingUrl` in place of an undefined URL. The signature is that of a method, because
 * TypeScript then accepts a mock with narrower parameters. The conditional type makes a program's own declarations
 * spell out the signature, since they cannot import this file.
 */
export type Mockable<F> = F extends (store: infer Store, ...rest: infer Rest) => infer Result
  ? {
      method<Call extends string = "call", Wrapper = never>(
        store: WithMissingUrl<Store, MissingUrl<Call, Wrapper>>,
        ...rest: Rest
      ): Result;
    }["method"]
  : never;

/** `Store` is a URL, an engine or the options of a factory. */
type WithMissingUrl<Store, Missing> = Store extends undefined
  ? Missing
  : Store extends { url: string | URL | undefined }
    ? Omit<Store, "url"> & { url: string | URL | Missing }
    : Store;

/**
 * Nothing infers the two parameters, so the type depends on where the signature is used:
 *
 * - In a call they have their defaults, and the first member is `undefined`.
 * - In the body of a wrapper they are unresolved. Both members read as `never`, and the second accepts `undefined`.
 * - In `Parameters<typeof connect>` they have their constraints, and the second member is `any`. No other type can be
 *   both given `undefined` and used as a URL.
 */
type MissingUrl<Call extends string, Wrapper> =
  | ({ call: undefined } & Record<string, never>)[Call]
  // oxlint-disable-next-line typescript/no-explicit-any
  | (undefined & (Wrapper extends unknown ? any : never));
