import type { Prng } from '../harness/prng.ts';

/**
 * Generates a script of random and often malformed tokens, to test which scripts compile and which
 * error messages the others cause. A script that compiles returns 1.
 */
export function generateTokens(prng: Prng): string {
  const pieces = Array.from({ length: prng.between(1, 8) }, () => piece(prng));
  return `do return 1 end ${pieces.join(prng.pick(['', ' ', ' ', '\n']))}`;
}

function piece(prng: Prng): string {
  switch (prng.below(8)) {
    case 0:
      return prng.pick(['x', 'local x', 'x = ', 'f', 'return ', '{', '}', '(', ')', ',', 'end']);
    case 1:
      return prng.pick(symbols);
    case 2:
      return characters(prng, '0123456789..xXeE+-aFfpP_', 6);
    case 3:
      return quoted(prng);
    case 4:
      return longBracket(prng);
    case 5:
      return `--${prng.pick(['', '[', '[=', '[[x', longBracket(prng)])}${prng.pick(['', '\n'])}`;
    case 6:
      return prng.pick(lineEnds) + prng.pick(lineEnds);
    default:
      return `x = ${prng.pick([quoted(prng), longBracket(prng), characters(prng, '0.1xe', 4)])} `;
  }
}

const symbols = '+ - * / % ^ # == ~= <= >= < > = ; : . .. ... [ ] ~ ! @ $ & | ? ` \\ \x01 \x7f \xe9'
  .split(' ')
  .concat(' ', '\v', '\f');

const lineEnds = ['\n', '\r', '\r\n', '\n\r', ' '];

function quoted(prng: Prng): string {
  const quote = prng.pick(['"', "'"]);
  const parts = Array.from({ length: prng.below(5) }, () =>
    prng.pick(['a', '\\n', '\\"', "\\'", '\\\\', '\\65', '\\0', '\\255', '\\300', '\\x', '\\\n']),
  );
  const end = prng.pick([quote, quote, quote, quote, '', '\n', '\\', `\r${quote}`]);
  return quote + parts.join('') + end;
}

function longBracket(prng: Prng): string {
  const signs = '='.repeat(prng.below(3));
  const body = characters(prng, 'ab[]]==\n\r', 8);
  const end = prng.oneIn(6) ? '' : `]${signs}]`;
  return `[${signs}[${body}${end}`;
}

function characters(prng: Prng, from: string, countMax: number): string {
  return Array.from({ length: prng.between(1, countMax) }, () => prng.pick([...from])).join('');
}
