/** Says that a server takes for a client. */
export interface ClientTake {
  /** The take skips the items that clients with this Schema digest can't decode (`schemaDigests.ts`). */
  readonly schemaDigest: number | undefined
  /** Whether the client prefetches (`Prefetch.ts`). The take then ends before the first item that it must not. */
  readonly isPrefetch: boolean
  /** Returns which of the available items to take. */
  readonly select: <T>(found: ReadonlyArray<T>, bytesOf: (item: T) => number) => ReadonlyArray<T>
}
