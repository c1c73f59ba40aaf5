import fs from 'node:fs';
import { join } from 'node:path';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { fencepostCommand, repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lastRelease } from '../../harness/release-build.ts';
import { Guest, inGuest } from '../guest.ts';
import { paths, quote, shell } from '../host.ts';

/** The operator's folder, with a copy of `deploy`. */
export const folder = join(paths.run, 'kubernetes');

export const machine = new Guest({ number: 8, memoryMb: 7000 });

/** Runs a script on the operator's workstation. */
export async function desk(script: string): Promise<string> {
  const env = {
    HOME: folder,
    KUBECONFIG: join(folder, 'kubeconfig'),
    PATH: [join(folder, 'bin'), paths.kubeBin, process.env.PATH].join(':'),
  };
  return (await shell(script, { cwd: folder, env })).trim();
}

/** Starts Kubernetes, unless a run with `GUESTS_KEEP` has left it running. */
export async function startKubernetes(): Promise<void> {
  await prepareDesk();
  if (machine.isOn) return;
  const script = (name: string) => join(import.meta.dirname, name);
  const old = await buildRelease(lastRelease);
  const sources = [repositoryFolder(), paths.archive, old];
  await desk(`bash ${[script('images.sh'), ...sources].map(quote).join(' ')}`);
  await Promise.all([machine.boot(), desk(`bash ${quote(script('control-plane.sh'))}`)]);
  for (const file of [join(folder, 'kubeconfig'), script('worker.sh')]) await machine.copy(file);
  await machine.run(`bash worker.sh ${machine.address} ${inGuest(join(folder, 'images.tar'))}`);
  await desk(`ip route add 10.96.0.0/24 via ${machine.address}
    ip route add 10.244.0.0/24 via ${machine.address}
    kubectl wait --for create node/guest --timeout 5m
    kubectl wait --for condition=Ready node/guest --timeout 5m`);
}

export async function stopControlPlane(): Promise<void> {
  await desk('[ ! -f pids ] || kill -9 $(cat pids)');
}

/** Returns a filter that fits a manifest to the guest, which has only one core. */
export function fitManifest(tag: string): string {
  return `sed 's#image: fencepost.*#image: registry.example.com/fencepost:${tag}#; s/500m/100m/'`;
}

async function prepareDesk(): Promise<void> {
  fs.mkdirSync(join(folder, 'bin'), { recursive: true });
  const commands = {
    fencepost: `exec node ${quote(fencepostCommand)} "$@"`,
    helm: `case $1 in install | upgrade) set -- "$@" --timeout 12m ;; esac
      exec ${quote(join(paths.kubeBin, 'helm'))} "$@"`,
  };
  for (const [name, script] of Object.entries(commands)) {
    fs.writeFileSync(join(folder, 'bin', name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }
  await desk(`cp -r ${quote(join(repositoryFolder(), 'deploy'))} .
    ${fitManifest(fencepostVersion)} -i deploy/kubernetes.yaml deploy/helm/values.yaml`);
}
