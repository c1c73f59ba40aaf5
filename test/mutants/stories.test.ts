import { expect, test } from 'vitest';
import { stories } from './stories.ts';

test.each(Object.entries(stories))('%s', (_, story) => {
  expect(story).not.toThrow();
});
