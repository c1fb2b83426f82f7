/**
 * Combines Holdfast's TLS parameters with those of mysql2, the MySQL client, Prisma and JDBC. Each keeps its own
 * meaning.
 */
import { existsSync } from "node:fs";
import { checkKnown } from "../../config/known-options.ts";
import { booleanOption } from "../../config/option-table.ts";
import { contradiction, readTls, TLS_OPTIONS } from "../../config/tls.ts";
import { checkClientKey } from "../../config/tls-files.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { parseJson } from "../../runtime/json.ts";
import { SSL_FIELDS } from "./mysql2.ts";

export interface UrlTls {
  /** The `ssl` option of mysql2. */
  readonly ssl: object | string | undefined;
  /** `ssl-mode=PREFERRED`: plain text is acceptable if the server offers no TLS. */
  readonly isOptional: boolean;
}

/** `required` and `preferred` leave verification to other parameters, whereas `insecure` turns it off. */
type Mode = "disabled" | "preferred" | "required" | "insecure" | "verify-ca" | "verify-identity";

/** Names and values are compared in lower case, without hyphens and underscores. */
const MODES: ReadonlyMap<string, Readonly<Record<string, Mode | null>>> = new Map<string, Record<string, Mode | null>>([
  [
    "sslmode",
    {
      disable: "disabled",
      disabled: "disabled",
      prefer: "preferred",
      preferred: "preferred",
      require: "required",
      required: "required",
      verifyca: "verify-ca",
      verifyfull: "verify-identity",
      verifyidentity: "verify-identity",
    },
  ],
  ["sslaccept", { strict: "verify-identity", acceptinvalidcerts: "insecure" }],
  ["usessl", { true: "required", false: "disabled" }],
  ["requiressl", { true: "required", false: null }],
  ["verifyservercertificate", { true: "verify-ca", false: null }],
  ["sslverifycert", { true: "verify-ca", false: null }],
  ["sslverifyidentity", { true: "verify-identity", false: null }],
]);
const FILES: ReadonlyMap<string, string> = new Map([
  ["sslca", "ca"],
  ["sslrootcert", "ca"],
  ["sslcert", "cert"],
  ["sslkey", "key"],
]);

/** Removes the TLS parameters from `parameters`. Throws `ConfigError` if they contradict each other. */
export function readUrlTls(parameters: Map<string, string>): UrlTls {
  if (parameters.has("sslidentity")) {
    throw new ConfigError(
      "mysql2 cannot read the PKCS#12 file of sslidentity. Convert it to PEM files, and use cert and key.",
    );
  }
  const modes = readModes(parameters);
  const driverSsl = readDriverSsl(parameters, modes);
  const hasOwnCa = parameters.has("ca");
  renameFiles(parameters);
  // In Prisma and the MySQL client, naming a CA certificate enables TLS.
  if (!hasOwnCa && parameters.has("ca") && !parameters.has("tls") && modes.size === 0) parameters.set("tls", "true");
  if (isSet(parameters, "tls") && !isSet(parameters, "insecureTls")) modes.set("verify-identity", "tls=true");
  const verifiedBy = modes.get("verify-identity") ?? modes.get("verify-ca");
  const insecureBy = modes.get("insecure");
  if (verifiedBy !== undefined && insecureBy !== undefined) throw contradiction(insecureBy, verifiedBy);
  const isOptional =
    modes.size === 1 && modes.has("preferred") && !["tls", "ca", "cert"].some((name) => parameters.has(name));
  const enabledBy = insecureBy ?? modes.get("required") ?? modes.get("preferred");
  const tls = readTls(parameters, {
    enabledBy,
    verifiedBy,
    unverifiedBy: insecureBy,
    disabledBy: modes.get("disabled"),
  });
  if (tls === undefined) return { ssl: undefined, isOptional: false };
  const verifyIdentity = modes.has("verify-identity");
  if (typeof driverSsl === "string") {
    if (verifyIdentity || tls.ca !== undefined || tls.cert !== undefined) {
      throw new ConfigError("an ssl profile name cannot be combined with other TLS parameters in the URL");
    }
    return { ssl: driverSsl, isOptional };
  }
  checkClientKey({ ...driverSsl, ...tls });
  const rejectUnauthorized = tls.rejectUnauthorized && insecureBy === undefined && (verifiedBy ?? tls.ca) !== undefined;
  return { ssl: { ...driverSsl, ...tls, rejectUnauthorized, verifyIdentity }, isOptional };
}

function isSet(parameters: ReadonlyMap<string, string>, name: "tls" | "insecureTls"): boolean {
  return TLS_OPTIONS[name].parse?.(parameters.get(name) ?? "false") === true;
}

function normalize(text: string): string {
  return text.toLowerCase().replaceAll(/[-_]/g, "");
}

/** The requested modes, each with the parameter that requests it. */
function readModes(parameters: Map<string, string>): Map<Mode, string> {
  const modes = new Map<Mode, string>();
  for (const [name, value] of parameters) {
    const choices = MODES.get(normalize(name));
    if (choices === undefined) continue;
    if (!Object.hasOwn(choices, normalize(value))) {
      throw new ConfigError(`${name} in the URL has an unsupported value. For verified TLS, use tls=true instead.`);
    }
    const mode = choices[normalize(value)];
    if (mode) modes.set(mode, `${name}=${value}`);
    parameters.delete(name);
  }
  return modes;
}

/** mysql2 accepts a JSON object or a profile name. `ssl=true` is common in URLs for other drivers. */
function readDriverSsl(parameters: Map<string, string>, modes: Map<Mode, string>): object | string | undefined {
  const text = parameters.get("ssl");
  if (text === undefined) return undefined;
  parameters.delete("ssl");
  const flag = booleanOption.parse?.(text);
  if (typeof flag === "boolean") {
    const isRefined = modes.size > 0 || isSet(parameters, "insecureTls");
    modes.set(flag ? (isRefined ? "required" : "verify-identity") : "disabled", `ssl=${flag}`);
    return undefined;
  }
  if (!text.trimStart().startsWith("{")) {
    modes.set("verify-ca", "ssl");
    return text;
  }
  const ssl = parseJson(text) as { rejectUnauthorized?: unknown; verifyIdentity?: unknown } | undefined;
  if (ssl === undefined) {
    throw new ConfigError(
      'ssl in the URL must be valid JSON, such as {"rejectUnauthorized":true}. A shell may have removed the quotes.',
    );
  }
  checkKnown(ssl, SSL_FIELDS);
  if (ssl.rejectUnauthorized === false) modes.set("insecure", "ssl with rejectUnauthorized false");
  else modes.set("verify-ca", "ssl");
  if (ssl.verifyIdentity) modes.set("verify-identity", "ssl with verifyIdentity");
  return ssl;
}

function renameFiles(parameters: Map<string, string>): void {
  const hasKey = [...parameters.keys()].some((name) => normalize(name) === "sslkey");
  for (const [name, path] of parameters) {
    // Prisma's sslcert is the certificate authority, relative to the prisma directory.
    const isPrisma = name === "sslcert" && !hasKey;
    const ours = isPrisma ? "ca" : FILES.get(normalize(name));
    if (ours === undefined) continue;
    if ((parameters.get(ours) ?? path) !== path) throw contradiction(name, ours);
    parameters.delete(name);
    parameters.set(ours, isPrisma && existsSync(`prisma/${path}`) ? `prisma/${path}` : path);
  }
}
