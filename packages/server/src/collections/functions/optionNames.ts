/** The names of the options of functions and queries, which their declarations in an API may have, too. */

const common = { payload: true, success: true, error: true, store: true, partition: { of: true, by: true }, run: true }

export const functionOptionNames = {
  ...common,
  retry: true,
  timeout: true,
  ordered: true,
  rememberKeysFor: true,
  transact: true
}

export const queryOptionNames = { ...common, authorize: true, lifetime: true }
