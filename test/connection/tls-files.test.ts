/** The formats and the size limit of certificate files, under every name that a URL can give them. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createPrivateKey, generateKeyPairSync, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { createCertificate } from "../../servers/certificate.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { startMongodb } from "../../servers/mongodb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";
import { readPem } from "../../src/config/tls-files.ts";
import { readWord } from "../../src/engines/kubernetes/credentials.ts";
import { resolveOptions as mongodbOptions } from "../../src/engines/mongodb/options.ts";
import { engineForUrl } from "../../src/engines/registry.ts";
import { zookeeper } from "../../src/engines/zookeeper/index.ts";
import { connect } from "../../src/index.ts";
import { longTest } from "../support/long-test.ts";

const { path } = await temporaryDirectory("tls-files");
const { authority, certificateFile, keyFile } = await createCertificate(path);
const key = readFileSync(keyFile, "utf8");

function file(content) {
  const name = join(path, crypto.randomUUID());
  writeFileSync(name, content);
  return name;
}

/** As the `>` of Windows PowerShell writes it. */
function utf16(text) {
  return Buffer.from(`\ufeff${text}`, "utf16le");
}

function encodingsOf(pem) {
  const { raw } = new X509Certificate(pem);
  const wrapped = `${btoa(pem).replaceAll(/.{76}/g, "$&\r\n")}\n`;
  return [pem, `\ufeff${pem}`, utf16(pem), raw, btoa(pem), wrapped, utf16(wrapped), raw.toString("base64")];
}

test("PEM, DER and their base64 forms give the same certificate, and a bundle stays whole", () => {
  for (const content of encodingsOf(authority)) assert.equal(readPem("ca", file(content)), authority);
  const bundle = `# Public CAs\n${rootCertificates.join("\n")}\n${key}${authority}`;
  for (const content of [bundle, btoa(bundle)]) assert.equal(readPem("ca", file(content)), bundle);
  for (const content of [key + authority, authority.replaceAll("\n", "\r\n")]) {
    assert.equal(readPem("ca", file(content)), content);
  }
  for (const content of [btoa(key), utf16(key)]) assert.equal(readPem("key", file(content)), key);
  assert.throws(() => readPem("key", file(authority)), /no private key in PEM format/);
});

const large = file(Buffer.alloc(4 * 2 ** 20 + 1));
const invalid = ["<html>", key, authority.slice(0, 200), authority.replaceAll("\n", "\\n")].map(file);

for (const start of [
  "rediss://127.0.0.1:1?ca=",
  "redlock:rediss://127.0.0.1:1,rediss://127.0.0.1:2,rediss://127.0.0.1:3?ca=",
  ...["tls=true&ca=", "sslrootcert=", "sslcert="].map((query) => `postgres://127.0.0.1:1/app?${query}`),
  ...["tls=true&ca=", "ssl-ca=", "sslcert="].map((query) => `mysql://127.0.0.1:1/app?${query}`),
  "mongodb://127.0.0.1:1/app?tls=true&ca=",
  "zookeeper://127.0.0.1:1?tls=true&ca=",
  "kubernetes://127.0.0.1:1/app?ca=",
]) {
  test(`an empty, invalid or oversized file is refused: ${start}`, async () => {
    for (const each of invalid) {
      await assert.rejects(engineForUrl(start + each), { code: "CONFIG", message: /no certificate in PEM or DER/ });
    }
    await assert.rejects(engineForUrl(start + large), { code: "CONFIG", message: /limit is 4 MiB/ });
    await assert.rejects(engineForUrl(start + file("")), { code: "CONFIG", message: /which is empty/ });
  });
}

const PKCS8 = { type: "pkcs8", format: "pem" };
const encryptedKey = createPrivateKey(key).export({ ...PKCS8, cipher: "aes-128-cbc", passphrase: "s3cret" });
const UNUSABLE_KEYS = [
  [key.replaceAll(/^/gm, "    "), /client key.*indentation/],
  [key.slice(0, 100), /client key.*complete/],
  [encryptedKey, /client key.*encrypted/],
  [generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export(PKCS8), /client key does not match/],
  [generateKeyPairSync("ed25519").privateKey.export(PKCS8), /client key does not match/],
];
const identity = file("");
const pkcs12 = ["pkcs12", "-export", "-passout", "pass:s3cret", "-in", certificateFile, "-inkey", keyFile];
execFileSync("openssl", [...pkcs12, "-out", identity]);

test("a damaged, encrypted or mismatched client key is refused", async (t) => {
  const listener = createServer((socket) => socket.destroy());
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close());
  const host = `127.0.0.1:${listener.address().port}`;
  const own = `cert=${certificateFile}&key=`;
  for (const [content, message] of UNUSABLE_KEYS) {
    const urls = [
      `rediss://${host}?${own}`,
      `rediss://${host}?insecureTls=true&${own}`,
      `redlock:rediss://${host},rediss://${host},rediss://${host}?${own}`,
      ...["postgres", "mysql", "mongodb", "zookeeper"].map((scheme) => `${scheme}://${host}/app?tls=true&${own}`),
      `postgres://${host}/app?sslcert=${certificateFile}&sslkey=`,
      `mysql://${host}/app?tls=true&ssl-cert=${certificateFile}&ssl-key=`,
      `kubernetes://${host}/app?${own}`,
    ].map((start) => start + file(content));
    const both = file(readFileSync(certificateFile, "utf8") + String(content));
    for (const url of [...urls, `mongodb://${host}/app?tls=true&tlsCertificateKeyFile=${both}`])
      await assert.rejects(connect(url), { code: "CONFIG", message }, url);
  }
  const wrong = `postgres://127.0.0.1:1/app?sslidentity=${identity}&sslpassword=wrong`;
  await assert.rejects(engineForUrl(wrong), { code: "CONFIG", message: /passphrase/ });
});

test("an encrypted client key is accepted with its passphrase", async () => {
  const own = `tls=true&cert=${certificateFile}&key=${file(encryptedKey)}`;
  await engineForUrl(`postgres://127.0.0.1:1/app?${own}&sslpassword=s3cret`);
  await engineForUrl(`mysql://127.0.0.1:1/app?${own}&ssl={"passphrase":"s3cret"}`);
  zookeeper({ url: `zookeeper://127.0.0.1:1?${own}`, tls: { passphrase: "s3cret" } });
  mongodbOptions({ url: `mongodb://127.0.0.1:1/app?${own}&tlsCertificateKeyFilePassword=s3cret` }).source();
});

test("other credential files are limited too", async () => {
  for (const start of ["postgres://127.0.0.1:1/app?sslidentity=", "kubernetes://127.0.0.1:1/app?tokenFile="]) {
    await assert.rejects(engineForUrl(start + large), { code: "CONFIG", message: /too large/ });
  }
});

test("a token file may be UTF-16", () => {
  assert.equal(readWord(file(utf16("token\r\n")), "tokenFile", ""), "token");
});

test("a CA that verifies nothing is not checked", async (t) => {
  for (const start of [
    "rediss://127.0.0.1:1?insecureTls=true&ca=",
    "postgres://127.0.0.1:1/app?sslmode=no-verify&sslrootcert=",
    `postgres://127.0.0.1:1/app?sslidentity=${identity}&sslpassword=s3cret&sslcert=`,
    "mysql://127.0.0.1:1/app?sslaccept=accept_invalid_certs&sslcert=",
  ]) {
    await engineForUrl(start + invalid[0]);
  }
  process.env["NODE_TLS_REJECT_UNAUTHORIZED"] = "0";
  t.after(() => delete process.env["NODE_TLS_REJECT_UNAUTHORIZED"]);
  await engineForUrl(`postgres://127.0.0.1:1/app?sslrootcert=${invalid[0]}`);
});

for (const [parameter, startServer] of Object.entries({
  ca: startRedis,
  sslrootcert: startPostgres,
  tlsCAFile: startMongodb,
})) {
  longTest(`a server with a private CA is reached with each format, or with insecureTls: ${parameter}`, async (t) => {
    const server = await startServer({ tls: true });
    t.after(() => server.stop());
    const reach = async (query) => await (await connect(`${server.url.split("?")[0]}?tls=true&${query}`)).close();
    for (const content of encodingsOf(server.certificate.authority)) await reach(`${parameter}=${file(content)}`);
    await reach("insecureTls=true");
    await assert.rejects(reach(`${parameter}=${invalid[0]}`), { code: "CONFIG", message: /no certificate/ });
    await assert.rejects(reach(`${parameter}=${file("")}`), { code: "CONFIG", message: /which is empty/ });
    await assert.rejects(reach(`${parameter}=${large}`), { code: "CONFIG", message: /too large/ });
    process.env["NODE_TLS_REJECT_UNAUTHORIZED"] = "0";
    t.after(() => delete process.env["NODE_TLS_REJECT_UNAUTHORIZED"]);
    await assert.rejects(reach("connectTimeoutMs=2000"), /certificate/);
  });
}
