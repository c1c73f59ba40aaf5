import { describe } from 'vitest';
import { describeTokens } from './token-suite.ts';
import { altered, exampleWith, type Program } from './worker.ts';

const packages = new URL('../package.json', import.meta.url);

const program: Program = {
  fileName: 'example.cjs',
  commandFor: (file) => [process.execPath, file],
  source: `
    const load = require('node:module').createRequire('${packages}');
    const Redlock = load('redlock5').default;
    const options = { port: Number(process.argv[2]), keyPrefix: 'shop:' };
    const redis = new (load('ioredis6').Redis)(options);
    let finish;

    function writeReport(token, signal) {
      signal.throwIfAborted();
      console.log('token ' + token);
      return new Promise((resolve) => { finish = resolve; });
    }

    async function job() {
      ${exampleWith('use/redlock.md', 'redlock.using(')}
    }

    require('node:readline').createInterface(process.stdin).on('line', (line) => {
      if (line === 'finish') return finish();
      job().then(() => console.log('ok'), (error) => console.log('failed ' + error));
    });`,
};

describe("the token in node-redlock's using", () => {
  describeTokens({
    program,
    key: 'shop:app:mutex:report',
    method: 'owner',
    mistakes: {
      'a plain KGET with a check of the signal': altered(program, ", 'OWNER', redlock.owner", ''),
    },
  });
});
