import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { formatGeneral } from '../../src/script/lua/number-text.ts';
import { Connection } from '../harness/connection.ts';
import { Prng } from '../harness/prng.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';
import { errorsScripts } from './corpus/errors.ts';
import { jsonScripts } from './corpus/json.ts';
import { languageScripts } from './corpus/language.ts';
import { language2Scripts } from './corpus/language-2.ts';
import { lockCases } from './corpus/lock-scripts.ts';
import { messagePackScripts } from './corpus/message-pack.ts';
import { numbersScripts } from './corpus/numbers.ts';
import { redisApiScripts } from './corpus/redis-api.ts';
import { stringsScripts } from './corpus/strings.ts';
import { structScripts } from './corpus/struct.ts';
import { tablesScripts } from './corpus/tables.ts';
import { tokensScripts } from './corpus/tokens.ts';
import { ourAnswer, redisAnswer, type ScriptCase } from './differential.ts';
import { generateScript } from './generate.ts';
import { messagePackScript, structScript } from './generate-binary.ts';
import { generateTokens } from './generate-tokens.ts';

const seed = seedOf(20_000);
const count = Number(process.env.FENCEPOST_SCRIPT_COUNT ?? 3_000);

/** Known differences: the sign of NaN, memory addresses, and the depth of calls and replies. */
const unstable = /nan|overflow|stack limit|(?:table|function|userdata): /;

/**
 * Lua 5.1 derives the names in its error messages from bytecode, which gives odd names after `and`
 * and `or`. The corpus tests compare these names, but the tests with random scripts ignore them.
 */
function withoutNames(bytes: string): string {
  return withoutZeroSigns(bytes)
    .replace(/(?:local|global|field|upvalue|method) '[^']*' \((a \w+ value)\)/g, '$1')
    .replace(/\$\d+\r\n/g, '$');
}

/** `pow` in C and JavaScript may differ in the last few of the 17 digits that Redis prints. */
function withoutLastDigits(text: string): string {
  return text.replace(/(\d\.\d{13})\d+/g, '$1');
}

/** Redis 7.0 passes an integer of 18 or 19 digits to a command with an exponent. */
function withExponents(text: string): string {
  return text.replace(/(?<![\d.:])\d{18,19}(?!\d)/g, (digits) => formatGeneral(+digits, 17, false));
}

/** Redis rounds an integer of 15 digits to 14, whereas Fencepost keeps a token exact. */
function withRoundedTokens(text: string): string {
  return text.replace(/(?<![\d.:])[1-9]\d{14}(?![\d.])/g, (all) => formatGeneral(+all, 14, false));
}

/** Lua 5.1 merges the constants 0 and -0 of a function into one. */
function withoutZeroSigns(text: string): string {
  return withoutLastDigits(
    withRoundedTokens(withExponents(text)).replace(/-(0(?![\d.ex])|inf)/g, '$1'),
  );
}

/**
 * Keeps Lua from folding `-1 * 0` into such a constant. A division by it gives an infinity with the
 * wrong sign, which can change a comparison.
 */
function withoutFolding(script: string): string {
  return script.replace(/\((-?\d[\w.-]*)\)/g, '(tonumber($1))');
}

describe.skipIf(lacks('redis-7.0'))(
  'scripts return the same replies and leave the same keys as in redis-server',
  () => {
    let server: ServerProcess;
    let redis: Connection;

    async function start(): Promise<void> {
      server = await startServer({ kind: 'redis' });
      redis = await Connection.open(server.port);
    }

    beforeAll(start);
    afterAll(async () => {
      redis.close();
      await server.stop();
    });

    /**
     * Restarts Redis 7.0 if a script has crashed it by raising a table without `err`.
     */
    async function answerOrRestart(
      test: ScriptCase,
    ): Promise<Awaited<ReturnType<typeof redisAnswer>> | undefined> {
      try {
        return await redisAnswer(redis, test);
      } catch {
        ourAnswer(test);
        await server.stop();
        await start();
        return undefined;
      }
    }

    async function compare(tests: readonly ScriptCase[]): Promise<void> {
      for (const test of tests) {
        const theirs = await redisAnswer(redis, test);
        const ours = ourAnswer(test);
        expect({ ...test, ...ours }).toEqual({ ...test, ...theirs });
      }
    }

    const corpus = {
      tokens: tokensScripts,
      language: [...languageScripts, ...language2Scripts],
      errors: errorsScripts,
      numbers: numbersScripts,
      strings: stringsScripts,
      tables: tablesScripts,
      json: jsonScripts,
      struct: structScripts,
      cmsgpack: messagePackScripts,
      'the redis library': redisApiScripts,
    };
    it.each(Object.entries(corpus))('scripts from the corpus for %s', async (_, scripts) => {
      await compare(scripts.map((script) => ({ script })));
    });

    it('scripts from the corpus for the redis library, with a RESP3 client', async () => {
      await compare(redisApiScripts.map((script) => ({ script, protocol: 3 })));
    });

    it('scripts that resemble those of lock libraries, in every lock state', async () => {
      await compare(lockCases);
    });

    it('a script that lists all globals and library fields', async () => {
      const script = `local names = {}
        for name, value in pairs(_G) do
          if type(value) ~= 'table' or name == '_G' then names[#names + 1] = name .. type(value)
          else
            for field, item in pairs(value) do
              local shown = (type(item) == 'string' or type(item) == 'number') and item or ''
              names[#names + 1] = name .. '.' .. field .. ' ' .. type(item) .. ' ' .. shown
            end
          end
        end
        table.sort(names)
        return table.concat(names, '\\n')`;
      const names = (bytes: string) => bytes.slice(0, -2).split('\n').slice(1);
      const theirs = names((await redisAnswer(redis, { script })).bytes);
      const missing = /^coroutine\.|^__redis__/;
      // libraries/later-servers.test.ts compares the names that Redis 7.0 lacks.
      const later = /^server\.|^os\.|^redis\.(?:SERVER|VALKEY)_|_with_array_mt /;
      expect(names(ourAnswer({ script }).bytes).filter((name) => !later.test(name))).toEqual(
        theirs.filter((name) => !missing.test(name)),
      );
    });

    it('random tokens', { tags: 'nightly' }, async () => {
      let validCount = 0;
      for (let index = 0; index < count; index += 1) {
        const script = generateTokens(new Prng(seed + index));
        const theirs = await redisAnswer(redis, { script });
        expect({ seed: seed + index, script, ...ourAnswer({ script }) }).toEqual({
          seed: seed + index,
          script,
          ...theirs,
        });
        if (theirs.bytes === ':1\r\n') validCount += 1;
      }
      expect(validCount / count).toBeGreaterThan(0.05);
      expect(validCount / count).toBeLessThan(0.7);
    });

    it.each([
      ['struct', structScript],
      ['cmsgpack', messagePackScript],
    ])('random calls of %s', { tags: 'nightly' }, async (_, generate) => {
      let failedCount = 0;
      for (let index = 0; index < count; index += 1) {
        const test = { seed: seed + index, script: generate(new Prng(seed + index)) };
        const theirs = await redisAnswer(redis, test);
        expect({ ...test, ...ourAnswer(test) }).toEqual({ ...test, ...theirs });
        if (theirs.bytes.startsWith('-')) failedCount += 1;
      }
      expect(failedCount / count).toBeGreaterThan(0.05);
      expect(failedCount / count).toBeLessThan(0.7);
    });

    it('random scripts', { tags: 'nightly', timeout: 120_000 }, async () => {
      for (let index = 0; index < count; index += 1) {
        const difference = await findDifference(generateScript(new Prng(seed + index)));
        expect(difference?.ours, `seed ${seed + index}`).toEqual(difference?.theirs);
      }
    });

    it('only a difference that needs a folded zero is excused', async () => {
      const script = 'local zero = 0 return tostring(1 < 1 / ((-1) * (0)))';
      expect(await findPlainDifference(script)).toBeDefined();
      expect(await findDifference(script)).toBeUndefined();
      // Redis 7.0 lacks this name.
      expect(await findDifference('return (1) .. type(server)')).toBeDefined();
    });

    async function findDifference(script: string) {
      const difference = await findPlainDifference(script);
      return difference && (await findPlainDifference(withoutFolding(script)));
    }

    async function findPlainDifference(script: string) {
      const test = { script, keys: ['k1', 'k2'], argv: ['v1', '7'] };
      const theirs = await answerOrRestart(test);
      if (theirs === undefined || unstable.test(theirs.bytes + theirs.keys)) return undefined;
      const ours = ourAnswer(test);
      const isSame =
        withoutNames(ours.bytes) === withoutNames(theirs.bytes) &&
        withoutZeroSigns(ours.keys) === withoutZeroSigns(theirs.keys);
      return isSame ? undefined : { ours: { script, ...ours }, theirs: { script, ...theirs } };
    }
  },
);
