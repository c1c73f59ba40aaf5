import { createHash, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../harness/certificates.ts';
import { Connection } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import {
  forceRelease,
  lacksChromium,
  logIn,
  startBrowser,
  startServerAndBrowser,
} from './chromium.ts';
import { HttpServer } from './http-client.ts';

describe.skipIf(lacksChromium())('the login in Chromium', { timeout: 120_000 }, () => {
  test('over HTTPS, only the tab keeps the password, until the logout', async () => {
    const authority = new TestAuthority();
    onTestFinished(() => authority.remove());
    const { cert, key } = authority.issue('server');
    const tls = ['--tls-cert-file', cert, '--tls-key-file', key, '--tls-auth-clients', 'no'];
    const tlsPort = String(await findFreePort());
    const args = [...tls, '--tls-port', tlsPort, '--requirepass', 'sé:cret'];
    const http = await HttpServer.start({ args });
    onTestFinished(() => http.stop());
    const { publicKey } = new X509Certificate(readFileSync(cert));
    const hash = createHash('sha256').update(publicKey.export({ type: 'spki', format: 'der' }));
    const trust = `--ignore-certificate-errors-spki-list=${hash.digest('base64')}`;
    const { page, texts, see } = await startBrowser([trust]);
    const admin = await Connection.open(http.process.port);
    onTestFinished(() => admin.close());
    await admin.send('AUTH', Buffer.from('sé:cret').toString('latin1'));
    await admin.sendAll([
      ['SELECT', '3'],
      ['KLOCK', 'job', 'ann', '600000'],
    ]);

    await page.goto(`https://127.0.0.1:${http.port}/#/locks/job`);
    for (const [user, password] of [
      ['default', 'wrong'],
      ['admin', 'sé:cret'],
    ] as const) {
      const refusal = page.waitForResponse((it) => 'authorization' in it.request().headers());
      await logIn(page, user, password);
      expect((await refusal).status()).toBe(401);
      await expect
        .poll(() => texts('[role=alert]'))
        .toEqual([expect.stringContaining('“default”')]);
    }
    await logIn(page, 'default', 'sé:cret');
    // Another database needs no reload.
    await page.locator('::-p-text(Database 3 has this key)').click();
    await forceRelease(page, 'stuck');
    await see('The lock is free in database 3');
    expect(await texts('.user b')).toEqual(['default']);
    expect(await page.evaluate('localStorage.length + sessionStorage.length')).toBe(0);
    expect(await page.browser().cookies()).toEqual([]);
    expect(page.url()).toBe(`https://127.0.0.1:${http.port}/?db=3#/locks/job`);

    await page.reload();
    await logIn(page, 'default', 'sé:cret');
    await page.locator('::-p-text(Log out)').click();
    await page.waitForSelector('#password');
    expect(await page.content()).not.toContain('ann');
    await logIn(page, 'default', 'sé:cret');
    await see('The lock is free');
    await admin.send('ACL', 'SETUSER', 'default', 'resetpass', '>other');
    await see('no longer accepts your login');
  });

  test('each user gets what it may read and do', async () => {
    const { http, page, texts, see, connect } = await startServerAndBrowser();
    const admin = await connect('worker');
    const rules = {
      reader: '+@read ~*',
      getter: '+kget ~*',
      historian: '+khistory ~*',
      elsewhere: '+@read %R~* (+kforce ~other:*)',
      forcer: '+@read +kforce ~*',
    };
    for (const [user, text] of Object.entries(rules)) {
      const words = text.match(/\(.*\)|\S+/g) ?? [];
      expect(await admin.send('ACL', 'SETUSER', user, 'on', '>pw', ...words)).toBe('OK');
    }
    await admin.send('KLOCK', 'job', 'ann', '600000');
    await page.goto(`${http.url}/#/locks/job`);
    const viewOf = async (user: string) => {
      if (user !== 'reader') await page.locator('::-p-text(Log out)').click();
      await page.locator('.user ::-p-text(Log in)').click();
      await logIn(page, user, 'pw');
      await expect.poll(() => texts('.user b')).toEqual([user]);
      await see('History');
      const parts = ['.lease', '.grant', 'button.danger'];
      const found = await Promise.all(parts.map((part) => page.$(part)));
      const denied = (await texts('.denied')).map((text) => /K[A-Z]+/.exec(text)?.[0]);
      return [...parts.filter((_, at) => found[at]), ...denied].join(' ');
    };
    expect(await viewOf('reader')).toBe('.lease .grant');
    expect(await viewOf('getter')).toBe('.lease KWAITERS KHISTORY');
    expect(await viewOf('historian')).toBe('.grant KGET');
    expect(await viewOf('elsewhere')).toBe('.lease .grant');
    expect(await viewOf('forcer')).toBe('.lease .grant button.danger');
    await forceRelease(page, 'stuck');
    await see('The lock is free');
    expect((await texts('.details'))[0]).toContain('user forcer');
  });
});
