/** Hash slots of Redis Cluster. Source: the Cluster specification (CRC16/XMODEM of the hash tag, modulo 16384). */

const TABLE = Uint16Array.from({ length: 256 }, (_, byte) => {
  let crc = byte << 8;
  for (let bit = 0; bit < 8; bit++) crc = (crc & 0x8000) === 0 ? crc << 1 : (crc << 1) ^ 0x1021;
  return crc & 0xffff;
});

/** The slot of a key, 0 to 16383. Only the part between the first `{` and the next `}` counts, unless it is empty. */
export function hashSlot(key: string): number {
  const open = key.indexOf("{");
  const close = open < 0 ? -1 : key.indexOf("}", open + 1);
  let crc = 0;
  for (const byte of Buffer.from(close > open + 1 ? key.slice(open + 1, close) : key)) {
    crc = ((crc << 8) & 0xffff) ^ (TABLE[((crc >> 8) ^ byte) & 0xff] ?? 0);
  }
  return crc % 16_384;
}

/** Whether `client` is a Cluster client of ioredis or node-redis. A wrapper may hide that. */
export function isClusterClient(client: object): boolean {
  return ("isCluster" in client && client.isCluster === true) || "nodeClient" in client;
}
