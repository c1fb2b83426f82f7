/**
 * Lets the CLI replace the login of a URL while its engine runs, so that a holder keeps its lock through a password rotation.
 * Clients call `currentLogin` for each new connection.
 */
import { decode } from "./url.ts";

export interface Login {
  readonly username: string | undefined;
  readonly password: string | undefined;
}

/** A Redlock URL has one login per node. */
const USER_INFO = /(?<=\/\/)([^:/?#@]*):([^/?#]*)@/g;
const PASSWORD_PARAMETER = /(?<=[?&])(password|sentinelPassword)=([^&#,]*)/g;

let followed: { readonly url: string; readonly read: () => string } | undefined;

/** From now on, the logins in `url` are replaced by those in the URL that `read` returns. */
export function followLogins(url: string, read: () => string): void {
  followed = { url, read };
}

/** Returns the login that has replaced `configured`, or `configured` itself. */
export function currentLogin({ username, password }: Login): Login {
  const configured = { username, password };
  if (followed === undefined) return configured;
  const current = followed.read();
  // The new password of another server must not be sent to this one.
  if (withoutLogins(current) !== withoutLogins(followed.url)) return configured;
  const isConfigured = (login: Login): boolean =>
    login.password === password && (login.username ?? username) === username;
  const rotated = loginsOf(current)[loginsOf(followed.url).findIndex(isConfigured)];
  return rotated === undefined ? configured : { username: rotated.username ?? username, password: rotated.password };
}

function loginsOf(url: string): Login[] {
  const inAuthority = Array.from(url.matchAll(USER_INFO), ([, user = "", password = ""]) => ({
    username: user === "" ? undefined : decode(user),
    password: decode(password),
  }));
  const inQuery = Array.from(url.matchAll(PASSWORD_PARAMETER), ([, , password = ""]) => ({
    username: undefined,
    password: decode(password.replaceAll("+", " ")),
  }));
  return [...inAuthority, ...inQuery];
}

function withoutLogins(url: string): string {
  return url.replaceAll(USER_INFO, "@").replaceAll(PASSWORD_PARAMETER, "$1");
}
