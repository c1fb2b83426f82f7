/** Two ways to get between a callback and an object of a database library. */

export type Method = (...parameters: unknown[]) => unknown;
/** `proceed` calls the original method. */
export type Interceptor = (proceed: () => unknown, parameters: unknown[]) => unknown;

const interceptors = new WeakMap<object, Map<string, Set<Interceptor>>>();
const originals = new WeakMap<object, object>();

/**
 * Routes calls of `target[method]` through `interceptor`, and returns a function that stops this. The wrapper stays,
 * because the transactions that share a target can end in any order.
 */
export function intercept(target: object, method: string, interceptor: Interceptor): () => void {
  const byMethod = interceptors.get(target) ?? new Map<string, Set<Interceptor>>();
  const active = byMethod.get(method) ?? wrap(target as Record<string, Method>, method);
  interceptors.set(target, byMethod.set(method, active));
  active.add(interceptor);
  return () => void active.delete(interceptor);
}

function wrap(target: Record<string, Method>, method: string): Set<Interceptor> {
  const active = new Set<Interceptor>();
  const original = target[method] as Method;
  target[method] = function (this: unknown, ...parameters: unknown[]) {
    let call = (): unknown => original.apply(this, parameters);
    for (const interceptor of active) {
      const proceed = call;
      call = () => interceptor(proceed, parameters);
    }
    return call();
  };
  return active;
}

/**
 * An object that behaves as `target`, except for `replacements`. Other methods run on `receiver`; native ones require
 * the target. An assignment to a replaced member stays in the view, so it cannot reach the pool's next user.
 */
export function viewOf<T extends object>(target: T, replacements: object, receiver: "target" | "view" = "target"): T {
  const ownerOf = (key: string | symbol): object => (Object.hasOwn(replacements, key) ? replacements : target);
  const view: T = new Proxy(target, {
    get(_, key) {
      const value: unknown = Reflect.get(ownerOf(key), key);
      if (typeof value !== "function" || key === "constructor" || Object.hasOwn(ownerOf(key), key)) return value;
      // The target may itself be a view, whose methods are already bound.
      if (receiver === "view") return (Reflect.get(originalOf(target), key) as Method).bind(view);
      return (...parameters: unknown[]) => {
        const result: unknown = value.apply(target, parameters);
        return result === target ? view : result;
      };
    },
    set: (_, key, value) => Reflect.set(ownerOf(key), key, value),
    defineProperty: (_, key, descriptor) => Reflect.defineProperty(ownerOf(key), key, descriptor),
  });
  originals.set(view, originalOf(target));
  return view;
}

/** Replacements for `viewOf`, which pass those of `methods` that `target` has through `interceptor`. */
export function intercepted(target: object, methods: readonly string[], interceptor: Interceptor): object {
  const replacements: Record<string, Method> = {};
  for (const method of methods.filter((each) => each in target)) {
    replacements[method] = (...parameters) =>
      interceptor(() => (Reflect.get(target, method) as Method).apply(target, parameters), parameters);
  }
  return replacements;
}

export function hasMethods(target: unknown, methods: readonly string[]): boolean {
  return methods.every((method) => typeof Reflect.get(Object(target) as object, method) === "function");
}

/** The library's object behind a view. Any other value is returned unchanged. */
export function originalOf<T>(value: T): T {
  return (originals.get(value as object) as T | undefined) ?? value;
}

/** Combines the functions that `intercept` has returned. */
export function callingEach(functions: readonly (() => void)[]): () => void {
  return () => {
    for (const each of functions) each();
  };
}
