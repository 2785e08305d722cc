/** The valid option names of clients. A client refuses any other option. */

export const remoteOptionNames = { retry: true, timeout: true, maxCalls: true, maxPendingMutations: true }

export const browserOptionNames = { ...remoteOptionNames, token: true, credentials: true }

export const connectionOptionNames = { token: true, failoverTimeout: true, tls: { ca: true, cert: true, key: true } }
