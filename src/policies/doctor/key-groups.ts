import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';

const groupCount = 1_024;

/**
 * Returns a number that keys with the same purpose share: a hash of their parts, without the last
 * one and those with digits. Unlike `patternOf`, it is quick enough for every expiry.
 */
export function groupOf(key: ByteString): number {
  let hash = 0;
  let withPart = 0;
  let hasDigit = false;
  for (let at = 0; at < key.length && at < limits.keyPatternBytesMax; at += 1) {
    const code = key.charCodeAt(at);
    if (isSeparator[code] === 1) {
      if (!hasDigit) hash = withPart;
      withPart = hash;
      hasDigit = false;
    } else {
      hasDigit ||= code >= 0x30 && code <= 0x39;
      withPart = Math.imul(withPart ^ code, 0x01000193);
    }
  }
  return (hash >>> 16) % groupCount;
}

const isSeparator = Uint8Array.from({ length: 256 }, (_, code) =>
  Number(':/|_.-#'.includes(String.fromCharCode(code))),
);

/**
 * Limits the rate of new lapses in each group of keys. Throttles expire by the hundred thousand,
 * and a lapse for each would take longer than their commands.
 */
export class GroupRates {
  /** The log time at which each group has its whole burst again. */
  #restedAtMs: Float64Array | undefined;

  hasRoom(group: number, nowMs: number): boolean {
    return (this.#restedAtMs?.[group] ?? 0) - nowMs < limits.lapseBurstCount * msPerLapse;
  }

  count(group: number, nowMs: number): void {
    this.#restedAtMs ??= new Float64Array(groupCount);
    this.#restedAtMs[group] = Math.max(this.#restedAtMs[group] ?? 0, nowMs) + msPerLapse;
  }
}

const msPerLapse = 1_000 / limits.lapsesPerSecondMax;
