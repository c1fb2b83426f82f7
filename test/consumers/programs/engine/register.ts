import { registerEngine } from "holdfast";
import { ownEngine } from "./own-engine.ts";

registerEngine("own", (url) => ownEngine(url));
