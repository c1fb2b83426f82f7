/** The per-user directory for data that survives a restart. */
import { homedir } from "node:os";
import { isAbsolute, join } from "node:path";

/** Throws if the user has no home directory. */
export function stateDirectory(environment: NodeJS.ProcessEnv): string {
  const { XDG_STATE_HOME: xdg, LOCALAPPDATA: local } = environment;
  // The XDG specification requires a relative path to be ignored.
  if (xdg !== undefined && isAbsolute(xdg)) return xdg;
  if (process.platform === "win32") return local || join(homedir(), "AppData", "Local");
  if (process.platform === "darwin") return join(homedir(), "Library", "Application Support");
  return join(homedir(), ".local", "state");
}
