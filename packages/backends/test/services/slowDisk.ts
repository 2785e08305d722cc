/**
 * A disk whose sync takes a set time, as a network disk's does, simulated by a small library that the program preloads.
 * Linux only.
 */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { missing, type Needed } from "./kit.ts"

export const compiler: Needed = { program: "cc", packages: ["gcc", "libc6-dev"] }

export const withoutSlowDisk = (): string | undefined =>
  process.platform === "linux" ? missing(compiler) : "a slow disk needs Linux"

/** The size of the file `DELAY` is the time of a sync in microseconds, and that of `COUNT` their number. Nothing is synced. */
const source = `
#include <fcntl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
  struct stat delay;
  if (stat(DELAY, &delay) != 0) return 0;
  struct timespec left = { delay.st_size / 1000000, delay.st_size % 1000000 * 1000 };
  while (nanosleep(&left, &left) != 0) {}
  int count = open(COUNT, O_WRONLY | O_APPEND);
  write(count, "x", 1);
  close(count);
  return 0;
}

int fsync(int file) { return SLOWS_FSYNC ? fdatasync(file) : 0; }`

export class SlowDisk {
  /** For `LD_PRELOAD`. */
  readonly library: string
  private readonly delay: string
  private readonly count: string

  /** PostgreSQL commits by `fdatasync`. For SQLite, `fsync` must be slow, too. */
  constructor(directory: string, syncMillis: number, { slowsFsync = false } = {}) {
    this.library = path.join(directory, "slowDisk.so")
    this.delay = path.join(directory, "delay")
    this.count = path.join(directory, "count")
    for (const file of [this.delay, this.count]) {
      fs.writeFileSync(file, "")
      fs.chmodSync(file, 0o666)
    }
    const files = [`-DDELAY=${JSON.stringify(this.delay)}`, `-DCOUNT=${JSON.stringify(this.count)}`]
    execFileSync(
      "cc",
      ["-shared", "-fPIC", "-w", ...files, `-DSLOWS_FSYNC=${Number(slowsFsync)}`, "-o", this.library, "-x", "c", "-"],
      { input: source }
    )
    this.setSyncMillis(syncMillis)
  }

  /** Applies to the syncs that begin from now on. */
  setSyncMillis(millis: number): void {
    fs.truncateSync(this.delay, Math.round(millis * 1000))
  }

  /** How many syncs have ended. */
  get syncs(): number {
    return fs.statSync(this.count).size
  }
}
