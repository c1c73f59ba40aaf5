import fs from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { recoveryNotice } from '../../base/recovery-text.ts';
import { exitCodes } from '../exit-codes.ts';
import { type CallOptions, type ServerAddress, sendCommand } from '../send-command.ts';
import { configFile } from '../setup/settings.ts';

interface InitFlags {
  /** The highest token that may have been used before all data was lost. */
  readonly tokensAbove?: string;
  readonly startOver?: boolean;
}

/** The interval at which `cluster init` checks whether the cluster is ready. */
const initPollMs = 200;

/**
 * `fencepost cluster init`: creates a cluster and waits until the queried node belongs to it. Only
 * one cluster is created, even if the command runs again or on several nodes at once.
 *
 * @returns the exit code
 */
export async function initCluster(
  { tokensAbove, startOver }: InitFlags,
  options: CallOptions,
): Promise<number> {
  if (tokensAbove?.toLowerCase() === 'now') {
    const advice = 'it is the default there, so run "cluster init" without it';
    throw new FencepostError('BAD_OPTION', `--tokens-above now is a setting of "serve": ${advice}`);
  }
  const request = [
    'FENCEPOST',
    'INIT',
    ...(tokensAbove === undefined ? [] : ['TOKENS-ABOVE', tokensAbove]),
    ...(startOver ? ['START-OVER'] : []),
  ];
  const deadlineMs = performance.now() + options.timeoutMs;
  let hasWaited = false;
  for (;;) {
    let reason = '';
    const answer = await sendCommand(request, {
      ...options,
      writeError: (line) => {
        reason = line;
      },
    });
    if (answer.ok) {
      options.output.write(hasWaited ? 'the cluster is ready\n' : 'the cluster already exists\n');
      if (hasWaited && startOver) options.output.write(`${recoveryNotice}\n`);
      await recordInFolder(options);
      return exitCodes.done;
    }
    // A node that is starting may not reply yet, and a node that has just joined closes its
    // connections.
    if (!answer.isTemporary || performance.now() >= deadlineMs) {
      options.writeError(reason.replace(/^TRYAGAIN /, ''));
      return answer.exitCode;
    }
    hasWaited ||= reason.startsWith('TRYAGAIN ');
    // Each machine that has held a cluster needs the permission.
    const tell = (node: ServerAddress): Promise<unknown> =>
      sendCommand(request, { ...options, nodes: [node], writeError: () => {} });
    if (startOver) await Promise.all(options.nodes.map(tell));
    await sleep(initPollMs);
  }
}

/** The cluster exists even if its folder can't be updated. */
async function recordInFolder({ nodes, writeError }: CallOptions): Promise<void> {
  if (!fs.existsSync(configFile)) return;
  const { recordCreation } = await import('../setup/progress.ts');
  const hosts = nodes.map(({ host }) => host);
  await recordCreation(process.cwd(), hosts).catch((failure: unknown) =>
    writeError(`warning: ${messageOf(failure)}`),
  );
}
