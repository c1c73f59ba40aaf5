/* Parses requests for recordings. It trusts the client, and throws if a request is invalid. */

export type Request = readonly Buffer[];

export class RequestReader {
  #pending: Buffer = Buffer.alloc(0);

  /** Returns the requests that `chunk` completes. */
  read(chunk: Buffer): Request[] {
    this.#pending = Buffer.concat([this.#pending, chunk]);
    const requests: Request[] = [];
    for (;;) {
      const found = readRequest(this.#pending);
      if (found === undefined) {
        return requests;
      }
      this.#pending = this.#pending.subarray(found.end);
      if (found.request.length > 0) {
        requests.push(found.request);
      }
    }
  }
}

interface ParsedRequest {
  readonly request: Request;
  readonly end: number;
}

function readRequest(bytes: Buffer): ParsedRequest | undefined {
  const header = readLine(bytes, 0);
  if (header === undefined) {
    return undefined;
  }
  if (!header.text.startsWith('*')) {
    const words = header.text.split(/\s+/).filter((word) => word !== '');
    return { request: words.map((word) => Buffer.from(word, 'latin1')), end: header.end };
  }
  const args: Buffer[] = [];
  let offset = header.end;
  for (let index = 0; index < readCount(header.text, '*'); index += 1) {
    const length = readLine(bytes, offset);
    if (length === undefined) {
      return undefined;
    }
    const start = length.end;
    const end = start + readCount(length.text, '$');
    if (bytes.length < end + 2) {
      return undefined;
    }
    args.push(Buffer.from(bytes.subarray(start, end)));
    offset = end + 2;
  }
  return { request: args, end: offset };
}

function readLine(bytes: Buffer, from: number): { text: string; end: number } | undefined {
  const lineFeed = bytes.indexOf(0x0a, from);
  if (lineFeed === -1) {
    return undefined;
  }
  const text = bytes.toString('latin1', from, lineFeed).replace(/\r$/, '');
  return { text, end: lineFeed + 1 };
}

function readCount(text: string, mark: string): number {
  const count = Number(text.slice(1));
  if (!text.startsWith(mark) || !Number.isInteger(count) || count < 0) {
    throw new Error(`invalid request: expected ${mark} and a number, got ${JSON.stringify(text)}`);
  }
  return count;
}
