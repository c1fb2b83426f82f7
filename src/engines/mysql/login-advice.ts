/**
 * How to log in securely. A default MySQL server generates its own CA and a certificate that names no host, so
 * `tls=true` rejects it, with or without `ca`.
 */
import { certificateAdvice } from "../../config/tls.ts";

const GENERATED = "ssl-mode=VERIFY_CA&ca=FILE, where FILE is a copy of ca.pem from the server's data directory";

export const TLS_CHOICES: string = `${GENERATED}; or tls=true if the certificate was issued for the host name`;
export const LOGIN_CHOICES: string = `${TLS_CHOICES}; or allowPublicKeyRetrieval=true on a trusted network`;

/** Adds the fixes if `message` reports a rejected certificate. */
export function withMysqlCertificateAdvice(message: string): string {
  const advice = certificateAdvice(message);
  if (advice === undefined) return message;
  return `${message}. If MySQL generated the certificate, as it does by default, replace tls=true with ${GENERATED}. Otherwise, ${advice}`;
}
