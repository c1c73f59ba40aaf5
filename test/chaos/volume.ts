import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { runTool, tryTool } from './run-tool.ts';

/** The folder that holds one node's data. */
export interface Volume {
  readonly folder: string;
  /**
   * Simulates a power loss: everything that was written but not synced is lost. The caller must
   * first pause the process that uses the folder, and must kill it before calling `restore`.
   */
  failPower(): void;
  /** Restores the power. The folder then contains what was on the disk. */
  restore(): void;
  /** Blocks all writes, or unblocks them. A plain folder doesn't support this. */
  setStalled?(isStalled: boolean): void;
  remove(): Promise<void>;
}

/** A plain folder, which cannot simulate a power loss. */
export async function openFolder(folder: string): Promise<Volume> {
  await mkdir(folder, { recursive: true });
  const refuse = (): never => {
    throw new Error('a plain folder cannot simulate a power loss');
  };
  return {
    folder,
    failPower: refuse,
    restore: refuse,
    remove: async () => await rm(folder, { recursive: true, force: true }),
  };
}

/** The size of the sparse image file. A run writes far less. */
const volumeSize = '512M';

/**
 * Calls the ioctl EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH (Linux, fs/ext4/ioctl.c), as
 * Linux's own power failure tests do. From then on, nothing reaches the disk, not even data in the
 * page cache or in the in-memory journal. The numbers are part of the kernel's ABI.
 */
const shutdownProgram =
  'open(my $f, "<", $ARGV[0]) or die "open: $!";' +
  'my $flags = pack("L", 2);' +
  'ioctl($f, 0x8004587d, $flags) or die "ioctl: $!";';

/**
 * Creates an ext4 file system in an image file. It can simulate a power loss: afterwards, the disk
 * contains exactly the synced data, and ext4 replays its journal at the next mount. Disks that lie
 * about their cache, and torn or corrupted sectors, are not simulated.
 */
export async function openDisk(folder: string): Promise<Volume> {
  const image = `${folder}.img`;
  await mkdir(folder, { recursive: true });
  runTool(['truncate', '-s', volumeSize, image]);
  runTool(['mkfs.ext4', '-q', '-F', '-E', 'lazy_itable_init=1', image]);
  const mount = (): string => runTool(['mount', '-o', 'loop', image, folder]);
  mount();
  // Start with an empty folder: mkfs creates `lost+found`.
  runTool(['rmdir', join(folder, 'lost+found')]);
  return {
    folder,
    failPower: () => {
      runTool(['perl', '-e', shutdownProgram, folder]);
    },
    restore: () => {
      runTool(['umount', folder]);
      mount();
    },
    setStalled: (isStalled) => {
      runTool(['fsfreeze', isStalled ? '--freeze' : '--unfreeze', folder]);
    },
    remove: async () => {
      // An interrupted run can leave the file system frozen. It can't be unmounted then.
      tryTool(['fsfreeze', '--unfreeze', folder]);
      if (!tryTool(['umount', folder])) tryTool(['umount', '--lazy', folder]);
      await rm(image, { force: true });
      await rm(folder, { recursive: true, force: true });
    },
  };
}
