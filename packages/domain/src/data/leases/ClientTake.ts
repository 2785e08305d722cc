/** Says that a server takes for a client. */
export interface ClientTake {
  /** The take skips the items that clients with this Schema digest can't decode (`schemaDigests.ts`). */
  readonly schemaDigest: number | undefined
  /** Returns which of the available items to take. */
  readonly select: <T>(found: ReadonlyArray<T>, bytesOf: (item: T) => number) => ReadonlyArray<T>
}
