import { expect, test } from 'vitest';
import { chooseMembers, membersOf, parseHost, peersOf } from '../../../src/cli/setup/members.ts';

function choose(args: string, known = '1=a:9,2=b:9,3=c:9'): string {
  return peersOf(chooseMembers(membersOf(known), args.split(' ')));
}

test.for([
  ['c a b', '1=a:9,2=b:9,3=c:9'],
  ['x a c', '1=a:9,2=x:9,3=c:9'],
  ['x a b c y', '1=a:9,2=b:9,3=c:9,4=x:9,5=y:9'],
  ['c b', '2=b:9,3=c:9'],
  ['x y c', '1=x:9,2=y:9,3=c:9'],
  ['2=a 1=b c', '1=b:9,2=a:9,3=c:9'],
  ['a c 2=x y', '1=a:9,2=x:9,3=c:9,4=y:9'],
  ['A b FD00:0::1', '1=a:9,2=b:9,3=[fd00::1]:9'],
])('the nodes a, b and c keep their IDs in the list %s', ([args = '', peers]) => {
  expect(choose(args)).toBe(peers);
});

test('a node that was left out by mistake gets its ID back', () => {
  expect(choose('a c b', choose('a c'))).toBe(choose('a b c'));
});

test.for([
  ['x', 'list every node'],
  ['x y z', 'to replace every address'],
  ['a x', "can't tell"],
  ['a b x y', "can't tell"],
  ['a b 127.0.0.1', "can't reach 127.0.0.1"],
  ['a b localhost', "can't reach localhost"],
  ['a b B', 'b is listed twice'],
  ['a b 2=c', 'node 2 is listed twice'],
])('the list %s is refused', ([args = '', message]) => {
  expect(() => choose(args)).toThrow(message);
});

test.for(['a b', 'a b c d'])('a new cluster refuses the even list %s', (args) => {
  expect(() => choose(args, '')).toThrow('one, three or five');
});

test.for([
  ...['', '10.0.03', '10.0.0.256', '10.0.0.l', '10.0.0.1,', '10.0.0.1:7379', '0.0.0.0', '::'],
  ...['me@a', '-v', 'a;b', '$(a)', 'a b', 'a\n', "a'", 'fe80::1%a', 'a,DNS:b', '../a'],
])('%j is no host', (text) => {
  expect(() => parseHost(text)).toThrow("isn't");
});
