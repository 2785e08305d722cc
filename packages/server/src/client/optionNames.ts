/** The names of the options of clients, which refuse all others. */

export const remoteOptionNames = { retry: true, timeout: true, maxCalls: true, maxPendingMutations: true }

export const browserOptionNames = { ...remoteOptionNames, token: true, credentials: true }

export const connectionOptionNames = { token: true, failoverTimeout: true, tls: { ca: true, cert: true, key: true } }
