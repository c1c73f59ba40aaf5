/** One call of `npm run test:nightly` runs a file only once, in the stage that checks most. */
export function leftOutFiles(): readonly string[] {
  return process.env.TEST_LEAVE_OUT?.split(',').filter(Boolean) ?? [];
}
