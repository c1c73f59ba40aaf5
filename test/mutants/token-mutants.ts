import type { Mutant } from './mutant.ts';

const keyspace = 'src/keyspace/keyspace.ts';
const floor = 'Math.max(this.lastToken, tokenFloor())';

/** Mutants that break clock-based tokens, or the leap of a running leader. */
export const tokenMutants: readonly Mutant[] = [
  {
    name: 'floor-ignored',
    breaks: 'new tokens ignore the clock',
    catcher: 'clock-tokens',
    nodes: 1,
    edits: [{ file: keyspace, from: floor, to: 'this.lastToken' }],
  },
  {
    name: 'floor-once',
    breaks: 'tokens catch up with the clock only at the start of a term',
    catcher: 'clock-tokens',
    nodes: 1,
    edits: [
      {
        file: keyspace,
        from: floor,
        to: 'Math.max(this.lastToken, (this.termFloor ??= tokenFloor()))',
      },
      {
        file: 'src/partition/partition.ts',
        from: 'this.#ready = true;',
        to: 'this.#ready = true; this.#keyspace.termFloor = undefined;',
      },
    ],
  },
  {
    name: 'floor-absurd',
    breaks: 'tokens follow a clock that shows 2099',
    catcher: 'clock-tokens',
    nodes: 1,
    edits: [{ file: 'src/recovery/clock-tokens.ts', from: ' && wallMs <= clockMsMax', to: '' }],
  },
  {
    name: 'floor-lowers',
    breaks: 'a clock that is behind lowers the tokens',
    catcher: 'clock-tokens',
    nodes: 1,
    edits: [{ file: keyspace, from: floor, to: '(tokenFloor() || this.lastToken)' }],
  },
  {
    name: 'leap-waits',
    breaks: 'a leader skips lost tokens only after its next election',
    catcher: 'clock-tokens',
    nodes: 1,
    edits: [
      {
        file: 'src/partition/partition.ts',
        from: 'this.#ready && this.#keyspace.lastToken < token',
        to: 'false',
      },
    ],
  },
];
