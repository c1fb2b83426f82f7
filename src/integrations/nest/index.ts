/** `holdfast/nest`: locks in a Nest application: a module, and a decorator for methods. docs/integrations/nest.md shows both. */
import { type DynamicModule, type FactoryProvider, Inject, type ModuleMetadata } from "@nestjs/common";
import { connect, type Engine, type LeaseOptions, type LockManager, type RequestOptions } from "../../index.ts";

export interface HoldfastModuleOptions {
  /** A URL, or an engine made by a factory: what `connect` takes. */
  engine: string | Engine;
  /** For every request: what `connect` takes. */
  defaults?: LeaseOptions | undefined;
  /** How long work that holds a lock may go on when the application shuts down, in ms. Default: 10,000. */
  finishMs?: number | undefined;
}

/** For options that come from other providers, such as a `ConfigService`. */
export interface HoldfastModuleAsyncOptions extends Pick<ModuleMetadata, "imports">, Pick<FactoryProvider, "inject"> {
  useFactory: (...injected: never[]) => HoldfastModuleOptions | Promise<HoldfastModuleOptions>;
}

const DEFAULT_FINISH_MS = 10_000;
const OPTIONS = Symbol("holdfast options");
const SHUTDOWN = Symbol("holdfast shutdown");

/** The token of the application's `LockManager`. */
export const LOCKS: unique symbol = Symbol("holdfast locks");

/** Injects the application's `LockManager`: `constructor(@InjectLocks() private readonly locks: LockManager)`. */
export function InjectLocks(): PropertyDecorator & ParameterDecorator {
  return Inject(LOCKS);
}

/**
 * Connects when the application starts. All modules can inject the locks.
 *
 * @example
 * import { HoldfastModule } from "holdfast/nest";
 *
 * const module = HoldfastModule.forRoot({ engine: "sqlite:./locks.db" }); // for the `imports` of your AppModule
 */
// oxlint-disable-next-line typescript/no-extraneous-class -- Nest knows modules by their class
export class HoldfastModule {
  static forRoot(options: HoldfastModuleOptions): DynamicModule {
    return HoldfastModule.forRootAsync({ useFactory: () => options });
  }

  static forRootAsync({ imports = [], inject = [], useFactory }: HoldfastModuleAsyncOptions): DynamicModule {
    return {
      module: HoldfastModule,
      global: true,
      imports,
      providers: [
        { provide: OPTIONS, inject, useFactory },
        {
          provide: LOCKS,
          inject: [OPTIONS],
          useFactory: ({ engine, defaults }: HoldfastModuleOptions) => connect(engine, defaults),
        },
        {
          provide: SHUTDOWN,
          inject: [LOCKS, OPTIONS],
          useFactory: (locks: LockManager, { finishMs = DEFAULT_FINISH_MS }: HoldfastModuleOptions) => ({
            // Before the phase in which databases disconnect: the work under the locks may need them.
            beforeApplicationShutdown: () => locks.close({ finishMs }),
          }),
        },
      ],
      exports: [LOCKS],
    };
  }
}

const INJECTED = Symbol("locks of the decorated class");

type LockDecorator<Parameters extends unknown[]> = <Method extends (...parameters: Parameters) => Promise<unknown>>(
  target: object,
  key: string | symbol,
  descriptor: TypedPropertyDescriptor<Method>,
) => void;

/**
 * Runs the method while it holds a lock, as `locks.request` does.
 *
 * @param name The lock's name, or how to make it from the method's arguments.
 * @param options As for `locks.request`. With `ifAvailable`, the method is left out when the lock is taken, and the call resolves to undefined.
 */
export function Lock<Parameters extends unknown[] = never[]>(
  name: string | ((...parameters: Parameters) => string),
  options: RequestOptions = {},
): LockDecorator<Parameters> {
  return (target, key, descriptor) => {
    const method = descriptor.value;
    if (method === undefined) throw new TypeError(`@Lock() is for methods, and ${String(key)} is none`);
    Inject(LOCKS)(target, INJECTED);
    const locked = async function (this: { readonly [INJECTED]: LockManager }, ...parameters: Parameters) {
      const lockName = typeof name === "string" ? name : name(...parameters);
      return await this[INJECTED].request(lockName, options, (lock) =>
        lock === null ? undefined : method.apply(this, parameters),
      );
    };
    keepMetadata(method, locked);
    descriptor.value = locked as unknown as typeof method;
  };
}

/** `reflect-metadata`, which Nest loads. */
interface Metadata {
  getOwnMetadataKeys(target: object): unknown[];
  getOwnMetadata(key: unknown, target: object): unknown;
  defineMetadata(key: unknown, value: unknown, target: object): void;
}

/** What decorators below this one have noted on the method: routes, cron expressions … */
function keepMetadata(from: object, to: object): void {
  const metadata = Reflect as unknown as Metadata;
  for (const key of metadata.getOwnMetadataKeys(from)) {
    metadata.defineMetadata(key, metadata.getOwnMetadata(key, from), to);
  }
}
