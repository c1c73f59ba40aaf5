import type { Form } from './form.ts';

/** The folder of each form's driver. Its `form.ts` builds the driver. */
const folders: Readonly<Record<Form['form'], string>> = {
  typescript: 'typescript',
  threads: 'python',
  asyncio: 'python',
  valkey: 'python',
  go: 'go',
  java: 'java',
  csharp: 'dotnet',
};

/** Returns the forms whose languages this machine has. `CLIENT_FORMS=go,java` selects some. */
export async function prepareForms(): Promise<readonly Form[]> {
  const wanted = process.env.CLIENT_FORMS?.split(',') ?? Object.keys(folders);
  const entries = Object.entries(folders).filter(([form]) => wanted.includes(form));
  if (entries.length < wanted.length) {
    throw new Error(`CLIENT_FORMS may only name ${Object.keys(folders).join(', ')}`);
  }
  const forms: Form[] = [];
  for (const folder of new Set(entries.map(([, each]) => each))) {
    const { prepare } = await import(`./${folder}/form.ts`);
    forms.push(...prepare());
  }
  return forms.filter(({ form }) => wanted.includes(form));
}
