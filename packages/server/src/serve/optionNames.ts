/**
 * The valid option names of servers. Any other name is rejected, because an ignored misspelling could leave a server
 * open to everyone.
 */

export const connectionLimitNames = { maxConnections: true, handshakeTimeout: true }

const workLimitNames = { maxCalls: true, maxQueueTime: true, maxQueueBytes: true, maxUserQueueBytes: true }

const accessNames = { ...connectionLimitNames, token: true, users: true, updates: true, allowAnyone: true }

const storeNames = { ...workLimitNames, audit: true, maxSubscriptions: true, failoverTimeout: true, traces: true }

export const listenOptionNames = {
  ...accessNames,
  host: true,
  port: true,
  admin: true,
  skipPermissions: true,
  tls: { ca: true, cert: true, key: true }
}

export const serverOptionNames = { ...listenOptionNames, ...storeNames }

export const handlerOptionNames = { ...workLimitNames, login: true, maxClientBytes: true, maxLiveBytes: true }

const apiNames = {
  ...handlerOptionNames,
  rawStore: true,
  origins: true,
  proxy: true,
  maxRequestBytes: true,
  maxLogins: true
}

export const apiServerOptionNames = { ...serverOptionNames, ...apiNames }

export const mountOptionNames = { ...accessNames, ...storeNames, ...apiNames, path: true }
