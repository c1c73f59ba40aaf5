import { connect } from 'node:net';
import { requestOf } from '../harness/request.ts';
import { ReplyScanner } from './reply-scanner.ts';
import { expectations } from './requests.ts';

/** Acquires leases without releasing them. Each has a unique key and owner. */
export interface FillJob {
  readonly port: number;
  readonly count: number;
}

const batchSize = 500;
/** A day, so that none of them expires during a benchmark. */
const ttlMs = '86400000';

/** Acquires `count` leases over one pipelined connection. */
export async function runFill({ port, count }: FillJob): Promise<void> {
  const scanner = new ReplyScanner();
  const expected = new Uint8Array(batchSize).fill(expectations.ok);
  let sent = 0;
  let waiting = 0;
  await new Promise<void>((resolve, reject) => {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true });
    const sendNext = (): void => {
      if (sent === count) {
        socket.destroy();
        resolve();
        return;
      }
      waiting = Math.min(batchSize, count - sent);
      scanner.expect(expected);
      socket.write(batchFrom(sent, waiting));
      sent += waiting;
    };
    socket.once('connect', sendNext);
    socket.once('error', reject);
    socket.once('close', () => reject(new Error('the server closed the connection')));
    socket.on('data', (chunk: Buffer) => {
      try {
        waiting -= scanner.scan(chunk, chunk.length);
      } catch (error) {
        socket.destroy();
        reject(error);
      }
      if (waiting === 0) sendNext();
    });
  });
}

export function leaseAt(number: number): { readonly key: string; readonly owner: string } {
  const name = String(number).padStart(8, '0');
  return { key: `lease:${name}`, owner: `owner-${name}` };
}

function batchFrom(start: number, count: number): Buffer {
  const requests: string[] = [];
  for (let number = start; number < start + count; number += 1) {
    const { key, owner } = leaseAt(number);
    requests.push(requestOf(['SET', key, owner, 'NX', 'PX', ttlMs]));
  }
  return Buffer.from(requests.join(''), 'latin1');
}
