import { createCommandTable } from '../../src/commands/command.ts';
import { allCommands } from '../../src/commands/table.ts';
import { RunTimes, Turn, type TurnClock, type TurnOptions } from '../../src/scheduler/turn.ts';
import { sha1Hex } from '../harness/request.ts';

const commands = createCommandTable(allCommands);

/** A clock that advances only by the time that the test assigns to commands. */
export class StillClock implements TurnClock {
  micros = 0;
  /** Returns the time that passes before the next `look`. */
  nextMicros: () => number = () => 0;

  update(): void {
    this.micros += this.nextMicros();
  }
}

/** Returns a turn whose `requestEnd` does nothing, unless the options override it. */
export function turnBy(clock: TurnClock, options: Partial<TurnOptions> = {}): Turn {
  const runTimes = new RunTimes({ commands, server: { sha1Hex } });
  return new Turn({ clock, runTimes, isFull: () => false, requestEnd: () => {}, ...options });
}
