/** The defect of an operation that runs inside a transaction of another store, or of another partition. */

interface Labelled {
  readonly partition: { readonly label: string } | undefined
}

/** A collection of another store was used inside a transaction. Nothing was read or written there. */
export class StoreMismatch extends Error {
  readonly _tag = "StoreMismatch"
  /** `advice` replaces the default advice in the message (`advice.ts`). */
  constructor(label: string, store: string, advice: string | undefined, used?: Labelled, current?: Labelled) {
    super(
      used?.partition !== undefined && current?.partition !== undefined
        ? `"${label}" uses ${used.partition.label}, but the current transaction runs in ${current.partition.label}. ` +
            `A transaction stays in one partition, so nothing was written. Give data that changes together the same partition key, or reach the other partition with a job (\`send\`).`
        : `"${label}" belongs to another store ("${store}" as provided here) than the current transaction. ` +
            `A transaction can use only one store. ${advice ?? "Move the operation out of it, or provide the same store to both."}`
    )
    this.name = "StoreMismatch"
  }
}
