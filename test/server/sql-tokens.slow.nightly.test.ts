import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import {
  lacksSqlServer,
  type SqlServer,
  sqlServerKinds,
  startSqlServer,
} from '../harness/sql-servers.ts';

/* Runs the SQL of docs/use/tokens.md. It fails without `postgresql` and `mariadb-server`. */

const page = readFileSync(new URL('../../docs/use/tokens.md', import.meta.url), 'utf8');
const statements = [...page.matchAll(/```sql\n(.*?)\n```/gs)].flatMap(([, sql = '']) =>
  sql.split('\n'),
);
const [write = '', addColumn = '', readToken = '', claim = '', read = ''] = statements;

function bind(sql: string, token: number | string, body = ''): string {
  return sql.replaceAll(':token', `${token}`).replace(':id', '1').replace(':body', `'${body}'`);
}

test('the tests cover every statement of the page', () => {
  expect(statements).toHaveLength(5);
});

describe.each(sqlServerKinds.filter((kind) => !lacksSqlServer(kind)))('%s', (kind) => {
  let sql: SqlServer;

  beforeAll(async () => {
    sql = await startSqlServer(kind);
  });

  afterAll(async () => {
    await sql?.stop();
  });

  beforeEach(async () => {
    await sql.run(
      'DROP TABLE IF EXISTS report;',
      'CREATE TABLE report (id INT PRIMARY KEY, body TEXT);',
      "INSERT INTO report VALUES (1, 'first');",
      addColumn,
    );
  });

  /** Runs an UPDATE, and returns whether the page lets the worker continue. */
  async function mayContinue(update: string, token: number, body?: string): Promise<boolean> {
    const [count, stored] = await sql.run(bind(update, token, body), bind(readToken, token));
    return count === '1' || stored === String(token);
  }

  test.each([9, 2 ** 31, Number.MAX_SAFE_INTEGER - 1])('token %d is late', async (late) => {
    expect(await mayContinue(write, late + 1, 'new')).toBe(true);
    expect(await mayContinue(write, late, 'late')).toBe(false);
    expect(await mayContinue(claim, late)).toBe(false);
    expect(await sql.run(bind(read, late))).toEqual(['new']);
  });

  test('a token that is bound as text is compared as a number', async () => {
    const writes = [bind(write, "'10'", 'new'), bind(write, "'9'", 'late')];
    expect(await sql.run(...writes, bind(read, 10))).toEqual(['1', '0', 'new']);
  });

  test('the holder continues after an update that changes nothing', async () => {
    const counts = await sql.run(bind(claim, 5), bind(claim, 5), bind(write, 5, 'first'));
    expect(counts).toEqual(kind === 'MariaDB' ? ['1', '0', '0'] : ['1', '1', '1']);
    expect(await mayContinue(claim, 5)).toBe(true);
    expect(await mayContinue(write, 5, 'first')).toBe(true);
  });

  test('a late write lands after a read, unless the token is stored first', async () => {
    expect(await sql.run(bind(read, 6), bind(write, 5, 'late'))).toEqual(['first', '1']);
    const steps = [bind(claim, 6), bind(read, 6), bind(write, 5, 'later')];
    expect(await sql.run(...steps)).toEqual(['1', 'late', '0']);
  });

  test('of concurrent writes, that with the largest token remains', async () => {
    const tokens = [3, 8, 1, 12, 5, 11, 2, 9];
    const transactionOf = (token: number) => [bind(claim, token), bind(write, token, `${token}`)];
    await Promise.all(tokens.map((token) => sql.run('BEGIN;', ...transactionOf(token), 'COMMIT;')));
    expect(await sql.run(bind(read, 12), bind(readToken, 12))).toEqual(['12', '12']);
  });
});
