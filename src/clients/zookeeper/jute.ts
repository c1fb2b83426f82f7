/**
 * Jute, ZooKeeper's serialization format: big-endian integers, length-prefixed strings and buffers (−1 for null), and
 * count-prefixed vectors. No input can cause a read past its frame or an allocation larger than the frame.
 */
import { ProtocolError } from "./errors.ts";

const FIRST_CAPACITY = 256;

export class JuteWriter {
  #bytes = Buffer.allocUnsafe(FIRST_CAPACITY);
  #length = 0;

  bool(value: boolean): this {
    this.#reserve(1);
    this.#length = this.#bytes.writeUInt8(value ? 1 : 0, this.#length);
    return this;
  }

  int32(value: number): this {
    this.#reserve(4);
    this.#length = this.#bytes.writeInt32BE(value, this.#length);
    return this;
  }

  int64(value: bigint): this {
    this.#reserve(8);
    this.#length = this.#bytes.writeBigInt64BE(value, this.#length);
    return this;
  }

  /** Encoded as UTF-8. */
  string(value: string): this {
    const size = Buffer.byteLength(value);
    this.int32(size).#reserve(size);
    this.#length += this.#bytes.write(value, this.#length);
    return this;
  }

  buffer(value: Uint8Array): this {
    this.int32(value.length).#reserve(value.length);
    this.#bytes.set(value, this.#length);
    this.#length += value.length;
    return this;
  }

  vector<T>(items: readonly T[], write: (writer: this, item: T) => void): this {
    this.int32(items.length);
    for (const item of items) write(this, item);
    return this;
  }

  /** Returns the written bytes. The writer must not be used afterwards. */
  finish(): Buffer {
    return this.#bytes.subarray(0, this.#length);
  }

  #reserve(size: number): void {
    const needed = this.#length + size;
    if (needed <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafe(Math.max(needed, this.#bytes.length * 2));
    this.#bytes.copy(larger, 0, 0, this.#length);
    this.#bytes = larger;
  }
}

export class JuteReader {
  readonly #bytes: Buffer;
  #offset = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  /** The number of unread bytes. */
  get remaining(): number {
    return this.#bytes.length - this.#offset;
  }

  bool(): boolean {
    return this.#bytes[this.#take(1)] !== 0;
  }

  int32(): number {
    return this.#bytes.readInt32BE(this.#take(4));
  }

  int64(): bigint {
    return this.#bytes.readBigInt64BE(this.#take(8));
  }

  /** Null is read as an empty string. */
  string(): string {
    const start = this.#take(this.#size());
    return this.#bytes.toString("utf8", start, this.#offset);
  }

  /** Returns a copy, so that it does not retain the entire packet. Null is read as an empty buffer. */
  buffer(): Buffer {
    const start = this.#take(this.#size());
    return Buffer.from(this.#bytes.subarray(start, this.#offset));
  }

  /**
   * `smallest` is the minimum size of an item in bytes. A count that cannot fit in the frame is rejected before the
   * loop.
   */
  vector<T>(smallest: number, read: (reader: this) => T): T[] {
    const count = this.#size();
    if (count * smallest > this.remaining) {
      throw new ProtocolError(`a vector of ${count} items does not fit in the remaining ${this.remaining} bytes`);
    }
    const items: T[] = [];
    for (let n = 0; n < count; n++) items.push(read(this));
    return items;
  }

  /** −1 is null, which counts as empty. Lower values are invalid. */
  #size(): number {
    const size = this.int32();
    if (size < -1) throw new ProtocolError(`invalid field length: ${size}`);
    return Math.max(size, 0);
  }

  #take(size: number): number {
    const start = this.#offset;
    if (size > this.#bytes.length - start) {
      throw new ProtocolError(`truncated packet: expected ${size} bytes, found ${this.#bytes.length - start}`);
    }
    this.#offset = start + size;
    return start;
  }
}
