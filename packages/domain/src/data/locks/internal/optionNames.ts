/** The names of the options of locks, for `knownOptions.ts`. Declarations of an API and remote handles use them, too. */

export const treeOptionNames = { store: true, path: true, maxWaiters: true }

export const requestOptionNames = { timeout: true, owner: true }

export const claimNames = { read: true, write: true }
