/** The names of the options of collections, for `knownOptions.ts`. Declarations of an API and remote handles use them, too. */

/** The options of every collection. `DBytes` and `DCounter` have no others. */
export const locationOptionNames = { store: true, partitionBy: true }

export const countersOptionNames = { ...locationOptionNames, key: true, timeToLive: true }

export const setOptionNames = { ...locationOptionNames, value: true, timeToLive: true }

export const listOptionNames = { ...locationOptionNames, value: true, migrations: true }

export const docOptionNames = { ...listOptionNames, initial: true }

export const refOptionNames = { ...docOptionNames, timeToLive: true }

export const topicOptionNames = { ...listOptionNames, timeToLive: true }

export const mapOptionNames = { ...listOptionNames, key: true, timeToLive: true }

export const indexedOptionNames = { ...mapOptionNames, indexes: true, totals: true }

export const queueOptionNames = {
  ...listOptionNames,
  timeToLive: true,
  capacity: true,
  strategy: true,
  maxDeliveries: true,
  redeliverAfter: true
}

export const priorityQueueOptionNames = { ...queueOptionNames, first: true }

export const writeOptionNames = { timeToLive: true }

export const offerOptionNames = { timeToLive: true, delay: true, priority: true }
