/** The start, ticks and triggered runs that one schedule has to finish before it resolves. */
import { Context } from "../../runtime/context.ts";
import type { Lanes } from "./lanes.ts";

/** Never rejects. */
type Task = () => Promise<void>;

export class JobTasks {
  /** A lane becomes free within the run of another job, whose lock and asynchronous context a task must not inherit. */
  readonly #context = new Context("Holdfast");
  /** Arrays, because an empty set is large for something that each of thousands of schedules has. */
  #deferred: readonly Task[] = [];
  #running: readonly Promise<void>[] = [];

  begin(task: Task): void {
    const run = this.#context.runInAsyncScope(task);
    this.#running = [...this.#running, run];
    void run.then(() => (this.#running = this.#running.filter((each) => each !== run)));
  }

  /** For a task that first waits for one of `lanes`. */
  defer(lanes: Lanes, task: Task): void {
    this.#deferred = [...this.#deferred, task];
    lanes.whenFree(() => this.#beginDeferred(task));
  }

  /** Call it once the schedule has stopped. The deferred tasks then only report that. */
  async finish(): Promise<void> {
    for (const task of this.#deferred) this.#beginDeferred(task);
    await Promise.all(this.#running);
  }

  #beginDeferred(task: Task): void {
    if (!this.#deferred.includes(task)) return;
    this.#deferred = this.#deferred.filter((each) => each !== task);
    this.begin(task);
  }
}
