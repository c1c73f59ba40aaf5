import { join } from 'node:path';
import { buildDriver } from '../../adapters/driver-build.ts';
import type { Form } from '../form.ts';

/** Builds the driver. Returns no form without the SDK or StackExchange.Redis. */
export function prepare(): readonly Form[] {
  const fetch = inTurn('dotnet restore --disable-build-servers');
  const build = inTurn('dotnet build --no-restore -c Release -v quiet --disable-build-servers >&2');
  const source = { language: 'C#', requirement: 'dotnet', fetch, build } as const;
  if (!buildDriver(source, import.meta.url)) return [];
  const program = join(import.meta.dirname, 'bin/Release/net10.0/Driver.dll');
  return [{ title: 'C#', form: 'csharp', command: ['dotnet', program] }];
}

/** Two test files must not write to the same build folders at the same time. */
export function inTurn(script: string): readonly string[] {
  return ['flock', import.meta.dirname, 'sh', '-c', script];
}
