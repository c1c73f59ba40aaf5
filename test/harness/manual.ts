import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryFolder } from './product.ts';
import { lastRelease, releases } from './release-build.ts';

/** Returns the code blocks under a heading, or under a step's number, of a page for operators. */
export function blocksOf(step: number | string, page = 'production'): readonly string[] {
  const start = typeof step === 'string' ? step : `${step}. `;
  const sections = readPage(page).split(/^## /m);
  const section = sections.find((each) => each.startsWith(start));
  if (section === undefined) throw new Error(`${page}.md has no heading "${start}"`);
  return blocksIn(section);
}

/** Returns the first code block of a page for operators that contains `text`. */
export function blockWith(text: string, page = 'production'): string {
  const block = blocksIn(readPage(page)).find((each) => each.includes(text));
  if (block === undefined) throw new Error(`${page}.md has no code block with "${text}"`);
  return block;
}

/** Returns the commands in the output of `cluster setup` up to the first paragraph after them. */
export function printedCommands(output: string): string {
  const lines = /(^ {2}(scp|sh|fencepost|\.) .*\n)+/m.exec(output)?.[0];
  if (lines === undefined) throw new Error(`no command in:\n${output}`);
  return lines.replace(/^ +/gm, '').trim();
}

/** Returns the code blocks of a section in the last release's manual. */
export function oldBlocksOf(heading: string, name: string): readonly string[] {
  const file = `${releases[lastRelease]}:docs/operate/${name}.md`;
  const page = execFileSync('git', ['show', file], { cwd: repositoryFolder(), encoding: 'utf8' });
  return blocksIn(page.split(/^## /m).find((each) => each.startsWith(heading)) ?? '');
}

function readPage(page: string): string {
  return readFileSync(join(repositoryFolder(), `docs/operate/${page}.md`), 'utf8');
}

function blocksIn(text: string): readonly string[] {
  return [...text.matchAll(/```\w+\n(.*?)```/gs)].map(([, block = '']) => block);
}
