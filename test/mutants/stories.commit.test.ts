import { expect, test } from 'vitest';
import { stories } from './stories.ts';

test.each(Object.entries(stories))('%s', async (_, story) => {
  await expect(Promise.resolve(story())).resolves.toBeUndefined();
});
