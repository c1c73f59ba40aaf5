import { timing } from '../../src/base/timing.ts';
import { settlingMs, type Violation } from './checker.ts';
import type { Command } from './lock-styles.ts';
import { type Network, Wire } from './network.ts';
import type { Answer } from './servers.ts';

/** The fault of a round. It delays the commands that clients send through one node. */
export interface Delay {
  readonly kind: 'frozen follower' | 'frozen leader' | 'stalled link' | 'slow failover';
  readonly nodeId: number;
  /** The leader that has frozen, if the fault is a slow failover. */
  readonly lostLeaderId?: number;
  readonly startMs: number;
  readonly endMs: number;
  readonly recoveredMs: number;
}

export interface Findings {
  readonly violations: Violation[];
  readonly counts: Map<string, number>;
}

export interface StoryOptions<Style> {
  readonly network: Network;
  readonly findings: Findings;
  readonly delay: Delay;
  readonly style: Style;
  readonly key: string;
}

/** The summary's name for the locks that such a pool leaves by design. */
export const splitPool = 'a pool acquires and releases through different nodes';

/** How long a program must wait for a reply if it then leaves its connection open. */
export const safeTimeoutMs = 1_000;

/** After its links have recovered, a node may need this long to reconnect, or to elect a leader. */
const leaderlessMs = 1_500;

/**
 * The programs that use one key during one fault. They see only their own replies, and in the end
 * a rival tries to acquire the lock.
 */
export abstract class Story<Style extends { readonly name: string }> {
  protected readonly options: StoryOptions<Style>;
  /** The last reply that a node has written to each connection, even if its client had left. */
  protected readonly written = new Map<Wire, { readonly answer: Answer; readonly atMs: number }>();

  constructor(options: StoryOptions<Style>) {
    this.options = options;
  }

  abstract play(): Promise<void>;

  /** Returns whether a command for the delayed node may be late although its client waits. */
  protected mayBeOverdue(sentMs: number): boolean {
    const { network, delay } = this.options;
    if (delay.kind === 'stalled link' || delay.kind === 'slow failover') {
      const waitedMs = network.timeline.nowMs - sentMs;
      return sentMs < delay.endMs + leaderlessMs && waitedMs + timing.tickMs > timing.lateMs;
    }
    // A paused node can't date what it reads, so it counts from the start of its pause.
    const wasKept = sentMs < delay.endMs + settlingMs;
    return wasKept && delay.endMs + settlingMs - delay.startMs > timing.lateMs;
  }

  /** A node that runs, but is cut off, gives up on a command at its deadline. */
  protected reachedNoLeader(answer: Answer): boolean {
    const { delay } = this.options;
    const isCutOff = delay.kind === 'stalled link' && delay.endMs - delay.startMs > 3_000;
    return isCutOff && (isError(answer, 'CLUSTERDOWN') || isError(answer, 'UNCERTAIN'));
  }

  /** Sends commands on a new connection, which the balancer leads to a healthy node, and waits. */
  protected async insist(commands: readonly Command[]): Promise<Answer> {
    const { network, delay } = this.options;
    // No node is healthy until the followers reach each other, and can begin their election.
    const lacksLeader = delay.kind === 'slow failover' && network.timeline.nowMs >= delay.startMs;
    if (lacksLeader) await this.sleepUntil(delay.endMs);
    const healthyIds = network.ids.filter((id) => id !== delay.nodeId && id !== delay.lostLeaderId);
    const nodeId = healthyIds.length > 0 ? network.timeline.prng.pick(healthyIds) : delay.nodeId;
    const wire = new Wire(network, nodeId);
    const sentMs = network.timeline.nowMs;
    const answer = await this.send(wire, commands);
    wire.close();
    // The leader has failed while the commands were on their way.
    const hasMetFailover = delay.kind === 'slow failover' && sentMs < delay.startMs;
    if (hasMetFailover && isError(answer, 'LATE') && this.mayBeOverdue(sentMs)) {
      this.count('commands that a slow failover has dropped, and that were repeated');
      return await this.insist(commands);
    }
    if (answer instanceof Error) {
      const kind = isError(answer, 'LATE') ? 'early LATE' : 'wrong reply';
      this.report(kind, `a healthy node replies ${answer.message}`);
    }
    return answer;
  }

  /** Returns the reply to the last command. */
  protected async send(wire: Wire, commands: readonly Command[]): Promise<Answer> {
    const { timeline } = this.options.network;
    const last = commands.at(-1) ?? [];
    const shown = last.filter((arg) => !arg.includes('redis.call')).join(' ');
    const onRead = () => (answer: Answer) => {
      this.note(`node ${wire.nodeId} replies to ${shown}: ${answer}`);
      this.written.set(wire, { answer, atMs: timeline.nowMs });
      if (isError(answer, 'LATE')) this.count('commands that got LATE');
    };
    this.note(`${shown} via ${wire.nodeId}, the last of ${commands.length}`);
    const answers = commands.map((args) => wire.send(args === last ? { args, onRead } : { args }));
    return (await Promise.all(answers)).at(-1);
  }

  protected sleepUntil(atMs: number): Promise<void> {
    const { timeline } = this.options.network;
    return timeline.sleep(Math.max(0, atMs - timeline.nowMs));
  }

  protected count(name: string): void {
    const { counts } = this.options.findings;
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }

  protected report(kind: Violation['kind'], text: string): void {
    const { network, findings, style, key, delay } = this.options;
    this.note(`VIOLATION, ${kind}: ${text}`);
    const message = `${key} at ${network.timeline.nowMs}: ${text}`;
    findings.violations.push({ kind, client: `${style.name}, ${delay.kind}`, key, message });
  }

  protected note(text: string): void {
    const { network, key } = this.options;
    network.timeline.note(`${key} ${text}`, key);
  }
}

/** `KLOCK` returns a token. */
export function isGrant(answer: Answer): boolean {
  return answer === 'OK' || (typeof answer === 'number' && answer > 0);
}

export function isError(answer: Answer, code: string): boolean {
  return answer instanceof Error && answer.message.startsWith(`${code} `);
}
