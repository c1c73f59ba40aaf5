import { parentPort } from 'node:worker_threads';
import type { ProfileOptions } from './profile.ts';
import { runSeed } from './run.ts';

/** Asks a worker to run one seed. */
export interface WorkerRequest extends ProfileOptions {
  readonly seed: number;
}

parentPort?.on('message', (request: WorkerRequest) => {
  void runSeed({ ...request, trace: undefined }).then((result) => {
    parentPort?.postMessage(result);
  });
});
