import { parentPort } from 'node:worker_threads';
import { runSeed } from './run.ts';

/** Asks a worker to run one seed. */
export interface WorkerRequest {
  readonly seed: number;
  readonly nodeCount: number | undefined;
  readonly isRedlock: boolean;
  readonly isCareless: boolean;
  readonly isPartial: boolean;
}

parentPort?.on('message', (request: WorkerRequest) => {
  void runSeed({ ...request, trace: undefined }).then((result) => {
    parentPort?.postMessage(result);
  });
});
