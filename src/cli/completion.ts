import { Argument, type Command, type Option } from 'commander';

/*
 * Tab completion. The script of each shell passes the typed words to `fencepost __complete`, which
 * looks them up in commander's tree. Users keep a script across upgrades, so the reply must keep
 * its format: a line with the kind of completion, and for `words`, a line for each candidate, with
 * a tab before its description.
 */

/** It isn't in the tree, because commander would take the typed words for its options. */
export const completeCommand = '__complete';

type Candidate = readonly [word: string, description?: string];

/** The shell itself lists files, folders and programs. */
type Completion = readonly Candidate[] | 'files' | 'folders' | 'programs';

export function addCompletion(program: Command): void {
  program
    .command('completion')
    .description('Print the tab completion script for bash, zsh or fish.')
    .addArgument(new Argument('<shell>', 'your shell').choices(Object.keys(scripts)))
    .action((shell: keyof typeof scripts) => {
      process.stdout.write(scripts[shell]);
    });
}

/**
 * Returns the reply to a script.
 *
 * @param words the words after `fencepost`. The last one ends at the cursor, and may be empty
 */
export function complete(program: Command, words: readonly string[]): string {
  const completion = completionOf(program, words.slice(0, -1), words.at(-1) ?? '');
  if (typeof completion === 'string') return `${completion}\n`;
  return `words\n${completion.map((candidate) => `${candidate.join('\t')}\n`).join('')}`;
}

function completionOf(command: Command, typed: readonly string[], current: string): Completion {
  if (command.commands.length === 0) return completeLeaf(command, typed, current);
  const [word, ...rest] = typed;
  if (word === undefined) return current.startsWith('-') ? flagsOf(command) : namesOf(command);
  if (word === 'help') return rest.length === 0 ? namesOf(command) : [];
  if (word.startsWith('-')) return completionOf(command, rest, current);
  const next = command.commands.find((each) => each.name() === word);
  return next === undefined ? [] : completionOf(next, rest, current);
}

function completeLeaf(command: Command, typed: readonly string[], current: string): Completion {
  const { operandCount, takesOptions, pending } = positionAfter(command, typed);
  if (isValueOf(pending, current)) return valuesOf(pending);
  if (takesOptions && current.startsWith('-')) {
    if (!current.includes('=')) return flagsOf(command);
    return valuesOf(command.options.find(({ long }) => current.startsWith(`${long}=`)));
  }
  if (command.name() === 'run' && operandCount > 0) {
    if (takesOptions) return [['--', 'the command follows']];
    return operandCount === 1 ? 'programs' : 'files';
  }
  return valuesOf(command.registeredArguments[operandCount]);
}

interface Position {
  readonly operandCount: number;
  readonly takesOptions: boolean;
  /** The option that the last word names. */
  readonly pending: Option | undefined;
}

function positionAfter(command: Command, typed: readonly string[]): Position {
  // The words from this operand on belong to the job of `run`, or to the command that `call` sends.
  const foreignAt = command.registeredArguments.findIndex((each) => each.name() === 'command');
  let operandCount = 0;
  let takesOptions = true;
  let pending: Option | undefined;
  for (const word of typed) {
    const isValue = isValueOf(pending, word);
    pending = undefined;
    if (isValue) continue;
    if (takesOptions && word === '--') takesOptions = false;
    else if (takesOptions && /^-./.test(word)) pending = findLastOption(command, word);
    else {
      if (operandCount === foreignAt) takesOptions = false;
      operandCount += 1;
    }
  }
  return { operandCount, takesOptions, pending };
}

function isValueOf(option: Option | undefined, word: string): boolean {
  return option !== undefined && (option.required || (option.optional && !word.startsWith('-')));
}

/** Reads a word such as `--ttl` or `-qw`. */
function findLastOption({ options }: Command, word: string): Option | undefined {
  const flag = /^-[a-z]+$/i.test(word) ? `-${word.at(-1)}` : word;
  return options.find(({ short, long }) => flag === short || flag === long);
}

function namesOf(command: Command): Completion {
  const visible = command.createHelp().visibleCommands(command);
  return visible.map((each) => [each.name(), each.description()]);
}

function flagsOf(command: Command): Completion {
  const visible = command.createHelp().visibleOptions(command);
  return visible.flatMap(({ short, long, description }) => {
    const [summary = ''] = description.split(/\. | \(FENCEPOST_/);
    return [short, long].flatMap((flag): Candidate[] => (flag ? [[flag, summary]] : []));
  });
}

/** Derives the values from the choices, or from a placeholder such as `<file>` or `<yes|no>`. */
function valuesOf(taker: Option | Argument | undefined): Completion {
  if (taker === undefined) return [];
  const placeholder = taker instanceof Argument ? taker.name() : /<(.*)>/.exec(taker.flags)?.[1];
  if (placeholder === 'file') return 'files';
  if (placeholder === 'folder') return 'folders';
  const listed = placeholder?.includes('|') ? placeholder.split('|') : [];
  // In `<token|now>`, `token` stands for a number.
  return (taker.argChoices ?? listed.filter((word) => word !== 'token')).map((word) => [word]);
}

const bash = `_fencepost() {
  COMPREPLY=()
  [[ $3 == *[\\<\\>] ]] && return
  # Bash also splits at = and :, so join the parts that have no space between them.
  local rest=\${COMP_LINE:0:COMP_POINT} words=('') at word kind description
  rest=\${rest#*"\${COMP_WORDS[0]}"}
  for ((at = 1; at <= COMP_CWORD; at++)); do
    [[ $rest == [[:space:]]* ]] && words+=('')
    rest=\${rest#"\${rest%%[![:space:]]*}"}
    word=\${rest:0:\${#COMP_WORDS[at]}}
    words[\${#words[@]}-1]+=$word
    rest=\${rest:\${#word}}
  done
  {
    read -r kind
    while IFS=$'\\t' read -r word description; do
      [[ $word == "$2"* ]] && COMPREPLY+=("$word")
    done
  } < <(fencepost ${completeCommand} "\${words[@]:1}" 2>/dev/null)
  case $kind in
    words) compopt +o default 2>/dev/null ;;
    folders) compopt +o default -o dirnames 2>/dev/null ;;
    programs)
      [[ $2 == */* ]] && return
      while IFS= read -r word; do COMPREPLY+=("$word"); done < <(compgen -c -- "$2") ;;
  esac
}
complete -o default -F _fencepost fencepost
`;

const zsh = `#compdef fencepost
_fencepost() {
  local -a typed lines
  typed=("\${(@Q)words[2,CURRENT-1]}" "$PREFIX")
  lines=(\${(f)"$(fencepost ${completeCommand} "$typed[@]" 2>/dev/null)"})
  compset -P 1 '--*='
  case $lines[1] in
    files) _files ;;
    folders) _files -/ ;;
    programs) _command_names -e ;;
    words)
      lines=(\${\${lines[2,-1]}/$'\\t'/:})
      _describe fencepost lines ;;
  esac
}
# In a folder of $fpath, this file is itself the body of the function.
if [[ $funcstack[1] == _fencepost ]]; then _fencepost; else compdef _fencepost fencepost; fi
`;

const fish = `function __fencepost_complete
    set -l words (commandline -opc)
    set -e words[1]
    set -l current (commandline -ct)
    set -l lines (fencepost ${completeCommand} $words "$current" 2>/dev/null)
    set -l flag (string match -r -- '^--[^=]*=' "$current")
    set -l kind $lines[1]
    set -e lines[1]
    # Fish completes paths for a command that it doesn't know.
    switch "$kind"
        case files
            complete -C "__fencepost_path $current"
        case folders
            complete -C "__fencepost_path $current" | string match -er '/(?:\\t|$)'
        case programs
            complete -C "$current"
        case words
            string join -- \\n "$flag"$lines
    end
end
complete -c fencepost -f -a '(__fencepost_complete)'
`;

const scripts = { bash, zsh, fish } as const;
