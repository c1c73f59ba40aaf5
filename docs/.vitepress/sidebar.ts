import { posix } from 'node:path';

export interface SidebarItem {
  readonly text: string;
  readonly link?: string;
  readonly collapsed?: boolean;
  readonly items?: SidebarItem[];
}

/**
 * Builds the sidebar from the text of docs/README.md, so that the pages are listed only once. Each
 * section becomes a heading, a numbered line a link, and a table row a group of links.
 */
export function sidebarOf(index: string): SidebarItem[] {
  return index
    .split(/^## /m)
    .slice(1)
    .map((section) => {
      const [text = '', ...lines] = section.split('\n');
      return { text, items: lines.flatMap(itemsOf) };
    });
}

function itemsOf(line: string): SidebarItem[] {
  const items = [...line.matchAll(/\[([^\]]+)\]\(([^)]+)\)/g)].map(([, text = '', path = '']) => ({
    text: text.replaceAll('`', ''),
    link: posix.join('/docs', path),
  }));
  if (/^\d+\. /.test(line)) return items;
  const [, subject] = /^\| (.+?) \| \[/.exec(line) ?? [];
  if (subject === undefined) return [];
  return [{ text: subject.replace(/^./, (first) => first.toUpperCase()), collapsed: true, items }];
}
