import { LockDriver, readHandle } from '../adapters/lock-driver.ts';
import type { Connection, ConnectionClient } from '../suites/connection-contract.ts';
import { type DotnetLibrary, dotnetProgram } from './dotnet-client.ts';

/**
 * Returns an adapter for StackExchange.Redis as a connection library. Instead of WATCH, the library
 * has conditional transactions. Here, the condition is that a key still has the value that it had
 * when `watch` was called.
 */
export function dotnetConnection(library: DotnetLibrary, resp?: 2 | 3): ConnectionClient {
  const { command, ...names } = dotnetProgram(library, resp);
  let driver: LockDriver | undefined;
  return {
    ...names,
    open: async ({ host, port }) => {
      driver ??= new LockDriver(command);
      const session = readHandle(await driver.call({ call: 'open', host, port }));
      return openConnection(driver, session);
    },
  };
}

function openConnection(driver: LockDriver, session: number): Connection {
  const watched: Record<string, string> = {};
  const pipeline = async (commands: readonly (readonly string[])[]) =>
    listOf(await withServerErrors(driver.call({ call: 'pipeline', session, commands })));
  const call = async (args: readonly string[]) => (await pipeline([args]))[0];
  return {
    call,
    pipeline,
    watch: async (key) => {
      watched[key] = String(await call(['GET', key]));
    },
    transaction: async (commands) => {
      const request = { call: 'transaction', session, watched: { ...watched }, commands } as const;
      for (const key of Object.keys(watched)) delete watched[key];
      const replies = await withServerErrors(driver.call(request));
      return replies === null ? null : listOf(replies);
    },
    subscribe: async (channel, onMessage) => {
      await driver.call({ call: 'subscribe', session, name: channel });
      const receive = async (): Promise<void> => {
        onMessage(String(await driver.call({ call: 'receive', session, name: channel })));
      };
      // The contract expects a single message. This call fails if the session is closed first.
      void receive().catch(() => {});
    },
    close: async () => {
      await driver.call({ call: 'close', session });
    },
  };
}

/** Removes the name of the exception from error messages. */
async function withServerErrors(reply: Promise<unknown>): Promise<unknown> {
  try {
    return await reply;
  } catch (failure) {
    const message = failure instanceof Error ? failure.message : String(failure);
    throw new Error(message.replace(/^RedisServerException: /, ''));
  }
}

function listOf(replies: unknown): readonly unknown[] {
  if (!Array.isArray(replies))
    throw new Error(`expected a list of replies, got ${JSON.stringify(replies)}`);
  return replies;
}
