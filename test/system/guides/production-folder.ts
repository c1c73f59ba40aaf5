import { createHash, X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import { Redis } from 'ioredis';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import type { Site } from '../../harness/site.ts';

/** Compares the cluster with its folder, without the code of `cluster apply`. */
export async function findDifferences(site: Site): Promise<string[]> {
  const settings = [
    ...site.read('fencepost/fencepost.conf').matchAll(/^([\w-]+) "?([^/"\n]+)"?$/gm),
  ];
  const peers = settings.find(([, name]) => name === 'peers')?.[2]?.split(',') ?? [];
  const users = site.read('fencepost/users.acl');
  const hashes = users
    .match(/(?<= >)\S+/g)
    ?.map((it) => createHash('sha256').update(it).digest('hex'));
  const differences = peers.length === 0 ? ['no peers'] : [];
  for (const [id, host = ''] of peers.map((peer) => peer.split(/[=:]/))) {
    const login = { username: 'admin', password: site.read('admin.password').trim() };
    const redis = new Redis({ host, port: 7379, ...login, tls: { ca: site.read('ca.crt') } });
    const ask = async (name: string, ...args: string[]) =>
      [await redis.call(name, ...args)].flat(9).join('\n');
    const compare = (name: string, ...values: unknown[]) => {
      const [actual, wanted] = values.map((value) => [value].flat().sort().join());
      if (actual !== wanted) differences.push(`node ${id}: ${name}`);
    };
    const list = await ask('ACL', 'LIST');
    compare('users', list.match(/^user \S+ \w+/gm), users.match(/^user \S+ \w+/gm));
    compare('passwords', list.match(/(?<= #)\w+/g), hashes);
    for (const [, name = '', value] of settings) {
      if (name !== 'peers') compare(name, await ask('CONFIG', 'GET', name), `${name}\n${value}`);
    }
    const voters = [
      ...(await ask('FENCEPOST', 'STATUS')).matchAll(/^node(\d+)\npeer=([^,]+).*role=voter/gm),
    ];
    compare(
      'members',
      voters.map(([, number, address]) => `${number}=${address}`),
      peers,
    );
    compare('version', /fencepost_version:(\S+)/.exec(await ask('INFO'))?.[1], fencepostVersion);
    const served = (redis.stream as TLSSocket).getPeerCertificate().fingerprint256;
    compare(
      'certificate',
      served,
      new X509Certificate(site.read('fencepost/node.crt')).fingerprint256,
    );
    redis.disconnect();
  }
  return differences;
}
