import { Socket, type SocketConstructorOpts } from 'node:net';
import { takeBuffered } from './buffered-bytes.ts';

/** Receives the first `length` bytes of `buffer`, which is overwritten after the call. */
type OnBytes = (buffer: Buffer, length: number) => void;

/** The buffer size that Node.js uses for 'data' events. */
const readBytes = 64 * 1024;

/** Shared by all sockets. `OnBytes` functions must copy the bytes that they keep. */
const readBuffer = Buffer.allocUnsafeSlow(readBytes);

/**
 * Moves an accepted connection to a socket that reads into a shared buffer and calls `onBytes`
 * instead of emitting 'data'. With many connections, the 'data' event took 8 % of the CPU time of a
 * request, because it allocates a buffer and passes through the stream machinery.
 *
 * Node.js offers this as the `onread` option of `new net.Socket`, but not for sockets that a server
 * accepts. So this function moves the handle to a new socket. The property that holds the handle is
 * undocumented. If it isn't as expected, the function returns `socket` itself. That one emits
 * 'data', so callers must listen for this event too.
 *
 * @param socket an accepted socket that has emitted no data. `onBytes` first gets its buffer
 */
export function adoptSocket(socket: Socket, onBytes: OnBytes): Socket {
  const handle: unknown = Reflect.get(socket, '_handle');
  if (!readsIntoBuffers(handle)) return socket;
  const options: SocketConstructorOpts = {
    allowHalfOpen: socket.allowHalfOpen,
    onread: {
      buffer: readBuffer,
      callback: (length) => {
        onBytes(readBuffer, length);
        return true;
      },
    },
  };
  // The types allow only a `BoundSocket` as the handle.
  Reflect.set(options, 'handle', handle);
  const adopted = new Socket(options);
  if (Reflect.get(adopted, '_handle') !== handle) return socket;
  if (socket.readableLength > 0) {
    const early = takeBuffered(socket);
    process.nextTick(() => adopted.destroyed || onBytes(early, early.length));
  }
  // Destroy the old socket, which has no connection now, so that the server stops tracking it.
  Reflect.set(socket, '_handle', null);
  socket.destroy();
  return adopted;
}

function readsIntoBuffers(handle: unknown): handle is object {
  return typeof handle === 'object' && handle !== null && 'useUserBuffer' in handle;
}
