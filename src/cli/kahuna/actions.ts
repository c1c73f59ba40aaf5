import { FencepostError, messageOf } from '../../base/errors.ts';
import { displayText } from '../../base/lossless-text.ts';
import { FencepostClient } from '../../client/client.ts';
import { LockTimeoutError } from '../../client/errors.ts';
import { readSettings } from '../../client/options/settings.ts';
import { readArgument, readName } from '../arguments.ts';
import { type ClientFlags, clientOptions } from '../connection-options.ts';
import { ttlMsDefault } from '../duration.ts';
import { exitCodes, reportNotHeld, writeError } from '../exit-codes.ts';
import { Output } from '../output.ts';
import { type RememberedLease, RememberedLeases } from './remembered-leases.ts';

export interface KahunaFlags extends ClientFlags {
  readonly owner?: string;
  readonly expires?: number;
  readonly wait?: number;
  readonly format?: 'console' | 'json';
  readonly quotedInput?: boolean;
}

interface Request extends Pick<KahunaFlags, 'expires' | 'wait'> {
  readonly client: FencepostClient;
  readonly output: Output;
  readonly remembered: RememberedLeases;
  readonly name: string;
  readonly owner: string | undefined;
}

/** Runs the action of one of Kahuna's flags, and returns its exit code. */
export async function runKahunaAction(
  action: keyof typeof actions,
  nameArgument: string,
  flags: KahunaFlags,
): Promise<number> {
  const name = readName(nameArgument, flags.quotedInput);
  if (flags.json && flags.format === 'console')
    throw new FencepostError('BAD_OPTION', '--json contradicts --format console: remove one');
  const owner =
    flags.owner === undefined ? undefined : readArgument(flags.owner, flags.quotedInput);
  const connection = clientOptions(flags);
  const remembered = new RememberedLeases(name, readSettings(connection, ''));
  const output = new Output(process.stdout, flags.format === 'json' || flags.json === true);
  const client = new FencepostClient(connection);
  try {
    return await actions[action]({ ...flags, client, output, remembered, name, owner });
  } finally {
    await client.close();
  }
}

const actions = { lock, extend, get, unlock };

async function lock({ client, output, remembered, name, ...flags }: Request): Promise<number> {
  const { expires: ttlMs = ttlMsDefault, wait: waitMs = 0, owner: chosen } = flags;
  const { owner, token } = await client
    .acquire(name, { ttlMs, waitMs, ...(chosen !== undefined && { owner: chosen }) })
    .catch((failure: unknown) => {
      try {
        remembered.addRefusal();
      } catch (cause) {
        writeError(`can't remember the failure, so --unlock needs --owner: ${messageOf(cause)}`);
      }
      // `main` prints the result of all other failures.
      const isBusy = failure instanceof LockTimeoutError;
      if (isBusy) output.print({ name, isAcquired: false }, 'f0 not acquired');
      throw failure;
    });
  try {
    remembered.add({ owner, token, isOwnerChosen: chosen !== undefined });
  } catch (failure) {
    writeError(`can't remember the owner, so --unlock needs --owner: ${messageOf(failure)}`);
  }
  output.print(
    { name, isAcquired: true, token, owner },
    `f${token} acquired ${displayText(owner)}`,
  );
  return exitCodes.done;
}

async function extend(request: Request): Promise<number> {
  const { output, remembered, name, expires } = request;
  // A default could shorten the lock.
  if (expires === undefined)
    throw new FencepostError('BAD_OPTION', '--extend-lock needs --expires');
  const lease = request.owner === undefined ? remembered.getOwn() : { owner: request.owner };
  const { owner } = lease;
  const token = await change(request, lease, ['KEXTEND', expires]);
  if (typeof token !== 'number') {
    output.print({ name, isExtended: false }, 'f0 not extended');
    return reportNotHeld(name, owner);
  }
  output.print({ name, isExtended: true, token, owner }, `f${token} extended`);
  return exitCodes.done;
}

async function get({ client, output, name }: Request): Promise<number> {
  const info = await client.get(name);
  const owner = typeof info?.owner === 'string' ? displayText(info.owner) : '-';
  const text = info === null ? 'free' : `f${info.token} ${owner}`;
  output.print({ name, isAcquired: info !== null, ...info }, text);
  return exitCodes.done;
}

async function unlock(request: Request): Promise<number> {
  const { client, output, remembered, name, owner: given } = request;
  const findToken = async () =>
    (await client.get(name))?.holders.find(({ owner }) => owner === given)?.token;
  const lease =
    given === undefined ? remembered.getOwn() : { owner: given, token: await findToken() };
  const { owner, token } = lease;
  const isReleased = (await change(request, lease, ['KUNLOCK'])) === 1;
  try {
    remembered.remove(owner, token);
  } catch (failure) {
    writeError(`can't forget the owner: ${messageOf(failure)}`);
  }
  if (!isReleased) {
    output.print({ name, isReleased }, 'f0 not unlocked');
    return reportNotHeld(name, owner);
  }
  output.print({ name, isReleased, token }, `f${token ?? 0} unlocked`);
  return exitCodes.done;
}

/** Runs a command only if the lease still has the token in its first argument. */
const withToken = `
local lock = redis.call('KGET', KEYS[1])
if not lock or lock[4] ~= tonumber(ARGV[1]) then return false end
return redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))`;

/** Sends KEXTEND or KUNLOCK. If a remembered owner may not be unique, checks the token as well. */
function change(
  { client, name }: Request,
  lease: RememberedLease | Pick<RememberedLease, 'owner'>,
  [command, ...args]: readonly [string, ...number[]],
): Promise<unknown> {
  return 'isOwnerChosen' in lease && lease.isOwnerChosen
    ? client.call('EVAL', withToken, 1, name, lease.token, command, lease.owner, ...args)
    : client.call(command, name, lease.owner, ...args);
}
