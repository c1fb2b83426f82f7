/** The exports that moved from `holdfast/testing` to `holdfast-engine-kit`. The build adds this module to `holdfast/testing`. */
import * as kit from "./index.ts";

export {
  /** @deprecated Import it from `holdfast-engine-kit`. */
  PROMISES,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  OPTIONS,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  SURFACE,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  FaultyStore,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  checkHistory,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  countByPromise,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  historyArray,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  historyFile,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  HistoryRecorder,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  readHistory,
  /** @deprecated Import it from `holdfast-engine-kit`. */
  RecordedRequest,
} from "./index.ts";

/** @deprecated Import it from `holdfast-engine-kit`. */
export type Case = kit.Case;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type ConformanceOptions = kit.ConformanceOptions;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Covered = kit.Covered;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type HistoryEvent = kit.HistoryEvent;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type HistoryOptions = kit.HistoryOptions;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type HistoryReport = kit.HistoryReport;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type HistorySink = kit.HistorySink;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Judged = kit.Judged;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type NeededTrait = kit.NeededTrait;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Needs = kit.Needs;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Operation = kit.Operation;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type RecordedGrant = kit.RecordedGrant;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type RecordedWish = kit.RecordedWish;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Restore = kit.Restore;
/** @deprecated Import it from `holdfast-engine-kit`. */
export type Violation = kit.Violation;

/** @deprecated Import it from `holdfast-engine-kit`, where `dropBells` is named `dropWakeups`. */
export interface FaultHooks extends Omit<kit.FaultHooks, "dropWakeups"> {
  dropBells(): Promise<Restore>;
}

/** @deprecated Import it from `holdfast-engine-kit`. */
export type HookName = keyof FaultHooks;

/** @deprecated Import it from `holdfast-engine-kit`. */
export interface Subject extends Omit<kit.Subject, "hooks" | "whyNot"> {
  readonly hooks?: Partial<FaultHooks & kit.FaultHooks>;
  readonly whyNot?: Partial<Record<HookName | kit.HookName, string>>;
}

/** @deprecated Import it from `holdfast-engine-kit`, where `bellsDropped` is named `wakeupsDropped`. */
export class Faults extends kit.Faults {
  get bellsDropped(): boolean {
    return this.wakeupsDropped;
  }

  set bellsDropped(dropped: boolean) {
    this.wakeupsDropped = dropped;
  }
}

/** @deprecated Import it from `holdfast-engine-kit`. */
export function conformanceCases(subject: Subject): Case[] {
  return kit.conformanceCases(withRenamedHook(subject));
}

/** @deprecated Import it from `holdfast-engine-kit`. */
export function registerConformance(subject: Subject, options?: ConformanceOptions): void {
  kit.registerConformance(withRenamedHook(subject), options);
}

function withRenamedHook(subject: Subject): kit.Subject {
  const { hooks } = subject;
  if (hooks?.dropBells === undefined) return subject;
  return withProperty(subject, "hooks", withProperty(hooks, "dropWakeups", hooks.dropBells.bind(hooks)));
}

/** A copy would lose the methods and private fields of a class instance. */
function withProperty<T extends object>(target: T, name: string, replacement: unknown): T {
  return new Proxy({} as T, {
    get(_, key) {
      const value: unknown = key === name ? replacement : Reflect.get(target, key);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}
