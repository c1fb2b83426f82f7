/** `holdfast completion bash|zsh|fish`: a completion script, generated from the command table. */
import type { Arguments } from "./arguments.ts";
import { bashCompletion } from "./completion-bash.ts";
import { fishCompletion } from "./completion-fish.ts";
import { zshCompletion } from "./completion-zsh.ts";
import { print } from "./output.ts";

const SHELLS: Record<string, () => string> = { bash: bashCompletion, zsh: zshCompletion, fish: fishCompletion };

export async function completion(given: Arguments): Promise<number> {
  const [shell = ""] = given.positionals;
  await print(SHELLS[shell]?.() ?? "");
  return 0;
}
