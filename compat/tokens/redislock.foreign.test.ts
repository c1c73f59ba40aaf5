import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { findFailure, lacks } from '../../test/harness/requirements.ts';
import { describeTokens, useStage } from './token-suite.ts';
import { altered, exampleWith, type Program } from './worker.ts';

const goModule = fileURLToPath(new URL('../go', import.meta.url));

const program: Program = {
  fileName: 'example.go',
  commandFor(file) {
    execFileSync('go', ['build', '-o', `${file}.bin`, file], { cwd: goModule });
    return [`${file}.bin`];
  },
  source: `
    package main

    import ("bufio"; "context"; "fmt"; "os"; "time")
    import ("github.com/bsm/redislock"; "github.com/redis/go-redis/v9")

    var finish = make(chan bool)

    func job(ctx context.Context, locks *redis.Client) error {
      options := &redislock.Options{Metadata: "host-1"}
      lock, err := redislock.Obtain(ctx, locks, "report", time.Minute, options)
      if err != nil { return err }
      defer lock.Release(ctx)
      ${exampleWith('reference/libraries.md', 'lock.Metadata()')}
      fmt.Println("token", token)
      <-finish
      return nil
    }

    func main() {
      address := "127.0.0.1:" + os.Args[1]
      locks := redis.NewClient(&redis.Options{Addr: address, ReadTimeout: time.Minute})
      for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
        if lines.Text() == "finish" { finish <- true; continue }
        go func() {
          err := job(context.Background(), locks)
          if err == nil { fmt.Println("ok") } else { fmt.Println("failed", err) }
        }()
      }
    }`,
};

const fetchPackages = () => findFailure(['go', 'mod', 'download'], 'redislock needs Go', goModule);

describe.skipIf(lacks('go', fetchPackages))("redislock's token", () => {
  describeTokens({
    program,
    key: 'report',
    method: 'owner',
    mistakes: { 'a plain KGET': altered(program, ", 'OWNER', ARGV[1]", '') },
  });

  describe('negative control', () => {
    const stage = useStage('report');

    test('without Metadata(), a holder gets no token', async () => {
      const worker = stage.connect(altered(program, '+lock.Metadata()', ''), 'server');
      worker.start();
      expect(await worker.nextLine()).toBe('failed redis: nil');
    });
  });
});
