/** What `retwis.ts` needs of each system. */
import type { Counts } from "../support/counts.ts"

/** `keys`: a map has a key for each entry of a timeline. `index`: a post lists its readers, and an index finds it. */
export type Style = "keys" | "index"

export const PAGE = 20

export interface Post {
  readonly id: number
  readonly author: number
  readonly text: string
}

export type Following = readonly [author: number, reader: number]

export interface Network {
  /** One transaction. It must be possible to list the readers of an author, and the authors of a reader. */
  readonly follow: (all: ReadonlyArray<Following>) => Promise<unknown>
  /** Returns the number of readers. */
  readonly post: (post: Post) => Promise<number>
  /** The newest posts, the newest first. */
  readonly timeline: (reader: number) => Promise<ReadonlyArray<Post>>
  /** The entries of the timelines of these readers, who are all. */
  readonly entries: (readers: ReadonlyArray<number>) => Promise<number>
  readonly counts: () => Counts
}
