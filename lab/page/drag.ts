/** Dragging in a picture moves the current time or the end of a pause. */
import { scaleOf } from "./picture/index.ts";

export interface Dragged {
  endMs(): number;
  moment(ms: number): void;
  /** Sets the duration of the pause. */
  pause(ms: number): void;
  dropped(): void;
}

export function listenForDrags(figure: HTMLElement, dragged: Dragged): void {
  /** The start of the pause whose end is being dragged. */
  let pauseFromMs: number | undefined;
  const drag = (event: PointerEvent): void => {
    if (event.buttons === 0) return;
    const scale = scaleOf({ width: figure.clientWidth, endMs: dragged.endMs() });
    const ms = scale.ms(event.clientX - figure.getBoundingClientRect().left);
    if (pauseFromMs === undefined) dragged.moment(ms);
    else dragged.pause(ms - pauseFromMs);
  };
  figure.addEventListener("pointerdown", (event) => {
    const handle = (event.target as Element).closest<SVGElement>(".handle");
    pauseFromMs = handle === null ? undefined : Number(handle.dataset["pause"]);
    figure.setPointerCapture(event.pointerId);
    drag(event);
  });
  figure.addEventListener("pointermove", drag);
  for (const end of ["pointerup", "pointercancel"] as const)
    figure.addEventListener(end, () => {
      pauseFromMs = undefined;
      dragged.dropped();
    });
}
