import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import type { Capabilities } from './abilities.ts';
import { type Attack, attacks, getAttack } from './attacks.ts';
import { type Fault, faults, getFault } from './faults.ts';

/** Options of every kind of run. */
export interface ClusterChoice {
  readonly nodes: number;
  readonly partitions: number;
  readonly seed: number;
  /** Use loopback, even if namespaces are permitted. */
  readonly loopback: boolean;
  /** The checkout whose build is started. Defaults to this checkout. */
  readonly build?: string;
  /**
   * Starts independent servers instead of a cluster, as a negative control. The checker must then
   * find violations.
   */
  readonly areAlone?: boolean;
}

export interface ChaosOptions extends ClusterChoice {
  readonly minutes: number;
  /** The maximum number of rounds. By default, only the time is limited. */
  readonly rounds?: number;
  readonly lanes: number;
  readonly faults: readonly Fault[];
}

export interface HostileOptions extends ClusterChoice {
  readonly attacks: readonly Attack[];
  /** Duration of each attack, and of the control run before it. */
  readonly seconds: number;
}

export interface SoakOptions extends ClusterChoice {
  readonly minutes: number;
}

export type Options =
  | { readonly kind: 'faults' | 'porcupine'; readonly options: ChaosOptions }
  | { readonly kind: 'hostile'; readonly options: HostileOptions }
  | { readonly kind: 'soak'; readonly options: SoakOptions };

const list = (records: readonly { readonly name: string; readonly summary: string }[]): string =>
  records.map(({ name, summary }) => `  ${name.padEnd(14)}${summary}`).join('\n');

export const usage = `npm run chaos -- [options]

  --nodes N         3 or 5 (5; with --hostile and --soak 3)
  --partitions N    partitions (8; with --hostile 1, as a cluster has by default)
  --seed N          chooses faults, victims and operations; printed at the start of each run
  --loopback        use loopback even if network namespaces are available
  --build FOLDER    test the build of another checkout of Fencepost

faults under load:
  --minutes N       duration (5, or unlimited with --rounds)
  --rounds N        stop after this many rounds of faults
  --lanes N         number of clients, each with one command in flight (24)
  --faults A,B,…    inject only these faults
  --porcupine       check the history with Porcupine, which needs Go

hostile clients, each attack compared with a control run:
  --hostile A,B,…   these attacks, or \`all\` (except in-turn and together, which combine them)
  --seconds N       length of each attack and of each control run (25)

mixed load without faults; fails if memory, open files or disk use keep growing:
  --soak            run for --minutes N (60), and sample each node 60 times

faults:
${list(faults)}

attacks, on every node unless stated otherwise:
${list(attacks)}
`;

const combined = ['in-turn', 'together'];
const namesOfAll = attacks.map(({ name }) => name).filter((name) => !combined.includes(name));

/** @throws Error if an option is invalid */
export function parseOptions(args: readonly string[], randomSeed: number): Options {
  const { values } = parseArgs({
    args: [...args],
    options: {
      minutes: { type: 'string' },
      rounds: { type: 'string' },
      nodes: { type: 'string' },
      partitions: { type: 'string' },
      lanes: { type: 'string', default: '24' },
      seed: { type: 'string', default: String(randomSeed) },
      faults: { type: 'string' },
      loopback: { type: 'boolean', default: false },
      build: { type: 'string' },
      hostile: { type: 'string' },
      porcupine: { type: 'boolean', default: false },
      soak: { type: 'boolean', default: false },
      seconds: { type: 'string', default: '25' },
    },
  });
  const isHostile = values.hostile !== undefined;
  const { nodes = isHostile || values.soak ? '3' : '5', partitions = isHostile ? '1' : '8' } =
    values;
  const choice: ClusterChoice = {
    nodes: numberOf('nodes', nodes, { min: isHostile ? 1 : 2, isWhole: true }),
    partitions: numberOf('partitions', partitions, { min: 1, isWhole: true }),
    seed: numberOf('seed', values.seed, { min: 0, isWhole: true }),
    loopback: values.loopback,
    ...(values.build === undefined ? {} : { build: resolve(values.build) }),
  };
  if (values.hostile !== undefined) {
    const names = values.hostile === 'all' ? namesOfAll : undefined;
    const seconds = numberOf('seconds', values.seconds, { min: 1, isWhole: false });
    const chosen = (names ?? values.hostile.split(',')).map(getAttack);
    return { kind: 'hostile', options: { ...choice, attacks: chosen, seconds } };
  }
  if (values.soak) {
    const minutes = numberOf('minutes', values.minutes ?? '60', { min: 0.5, isWhole: false });
    return { kind: 'soak', options: { ...choice, minutes } };
  }
  const { minutes = values.rounds === undefined ? '5' : undefined, rounds } = values;
  const names = values.faults?.split(',') ?? faults.map(({ name }) => name);
  const options: ChaosOptions = {
    ...choice,
    minutes:
      minutes === undefined
        ? Number.POSITIVE_INFINITY
        : numberOf('minutes', minutes, { min: 0.01, isWhole: false }),
    ...(rounds === undefined
      ? {}
      : { rounds: numberOf('rounds', rounds, { min: 1, isWhole: true }) }),
    lanes: numberOf('lanes', values.lanes, { min: 1, isWhole: true }),
    faults: names.map(getFault),
  };
  return { kind: values.porcupine ? 'porcupine' : 'faults', options };
}

/** Returns the faults that the machine supports, and a message for each one that it doesn't. */
export function permittedFaults(
  wanted: readonly Fault[],
  abilities: Capabilities,
): { readonly permitted: readonly Fault[]; readonly skipped: readonly string[] } {
  const skipped: string[] = [];
  const permitted = wanted.filter(({ name, needs }) => {
    const ability = needs === undefined ? true : abilities[needs];
    if (ability === true) return true;
    skipped.push(`skipped: ${name}, because ${ability}`);
    return false;
  });
  return { permitted, skipped };
}

function numberOf(
  name: string,
  text: string,
  { min, isWhole }: { readonly min: number; readonly isWhole: boolean },
): number {
  const value = Number(text);
  const isValid = Number.isFinite(value) && value >= min && (!isWhole || Number.isInteger(value));
  if (!isValid) throw new Error(`invalid --${name}: ${text}`);
  return value;
}
