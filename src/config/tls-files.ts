/** Reads the certificates and keys that a URL names. Node accepts only PEM, and silently ignores any other CA file. */
import type { SecureContextOptions } from "node:tls";
import { ConfigError } from "../runtime/errors.ts";
import { decodeText, readSmallFile, sizeLimit } from "./small-file.ts";

const PEM_START = "-----BEGIN ";
const MISMATCHED_KEY = "the client key does not match the client certificate. Use the key for which it was issued.";

/** Reads the file that the URL parameter `name` refers to. Throws `ConfigError`. */
export function readTlsFile(name: string, path: string): Buffer {
  let content: Buffer | undefined;
  try {
    content = readSmallFile(path, "tls");
  } catch (error) {
    // The value may be a private key instead of its path, so it is quoted neither here nor through a cause.
    const shown = /key|identity/i.test(name) || path.includes("-----") ? "" : ` ${path}`;
    const { code } = error as NodeJS.ErrnoException;
    throw new ConfigError(`${name} in the URL must be the path of a readable file; cannot read${shown} (${code})`);
  }
  if (content?.length === 0) {
    throw new ConfigError(`${name} in the URL names ${path}, which is empty. Fill the file, or remove the parameter.`);
  }
  if (content !== undefined) return content;
  throw new ConfigError(`${name} in the URL names a file that is too large; the limit is ${sizeLimit("tls")}`);
}

/**
 * Like `readTlsFile`, and converts the content to PEM. A parameter with "key" in its name refers to a private key.
 * A connection that does not verify the server works with any CA file, so invalid content is then passed on.
 */
export function readPem(name: string, path: string, isVerified = true): string {
  const content = readTlsFile(name, path);
  const isKey = /key/i.test(name);
  const pem = toPem(content, isKey);
  if (pem !== undefined) return pem;
  if (!isVerified || process.env["NODE_TLS_REJECT_UNAUTHORIZED"] === "0") return content.toString();
  const expected = isKey ? "private key in PEM format" : "certificate in PEM or DER format";
  const advice = "Check that it is the right file, complete and with its line breaks.";
  throw new ConfigError(`${name} in the URL names ${path}, which contains no ${expected}. ${advice}`);
}

type ClientKey = {
  readonly [Field in "cert" | "key" | "pfx" | "passphrase"]?: SecureContextOptions[Field] | undefined;
};

/** Throws `ConfigError` for a key that each connection attempt would fail on, which would look like an outage. */
export function checkClientKey({ cert, key, pfx, passphrase }: ClientKey): void {
  if (!key && !pfx) return;
  try {
    process.getBuiltinModule("node:tls").createSecureContext({ cert, key, pfx, passphrase });
  } catch (error) {
    const { message } = error as Error;
    if (message.includes("mismatch")) throw new ConfigError(MISMATCHED_KEY);
    const isEncrypted = /bad decrypt|bad password|interrupted|mac verify/.test(message);
    const advice = isEncrypted
      ? "It is encrypted, and its passphrase is missing or wrong. Decrypt it, for example with 'openssl pkey'."
      : "Check that the files are complete, with their line breaks and without indentation.";
    throw new ConfigError(`cannot load the client key or its certificate (${message}). ${advice}`);
  }
  if (typeof cert !== "string" || typeof key !== "string") return;
  // OpenSSL compares a key only with a certificate of the same algorithm, and otherwise presents none.
  const { createPrivateKey, X509Certificate } = process.getBuiltinModule("node:crypto");
  if (createPrivateKey({ key, passphrase }).asymmetricKeyType !== new X509Certificate(cert).publicKey.asymmetricKeyType)
    throw new ConfigError(MISMATCHED_KEY);
}

/** Returns undefined if `content` has no certificate, or with `isKey` no private key. */
export function toPem(content: Buffer, isKey: boolean): string | undefined {
  const convert = isKey ? keyToPem : certificatesToPem;
  // A kubeconfig and a Kubernetes Secret hold the file in base64.
  return convert(content) ?? convert(Buffer.from(decodeText(content), "base64"));
}

/** The key may be encrypted, so only `checkClientKey` parses it. */
function keyToPem(content: Buffer): string | undefined {
  const text = decodeText(content);
  return /PRIVATE KEY-----\s*\n./.test(text) ? text : undefined;
}

function certificatesToPem(content: Buffer): string | undefined {
  // Loaded on demand, because node:crypto slows the start of the CLI.
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  const text = decodeText(content);
  const isPem = text.includes(PEM_START);
  try {
    const first = new X509Certificate(isPem ? text : content);
    // PEM may be a bundle.
    return isPem ? text : first.toString();
  } catch {
    return undefined;
  }
}
