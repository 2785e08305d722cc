/**
 * Lets a commit find out whether any process listens to its schema. If none does, the commit needs no notification.
 *
 * Each listener holds the advisory lock `listening` in shared mode, and a commit tries to take it exclusively. A
 * listener that arrives just after that try must not miss the commit. So the commit holds the lock `committing` in
 * shared mode until it is visible, and a new listener waits for that. Nobody else ever waits for either lock. A try
 * that fails for another reason only costs a notification.
 */
import { setLockTimeout } from "./planSql.ts"

/**
 * How long a new listener waits for the lock `committing`. A commit keeps that lock while its standby is unreachable. A
 * session that waits for a lock does not notice that its client has left, so each further try to listen would use up a
 * session. The listener gives up instead, and its process polls meanwhile.
 */
const registerTimeout = "'2s'"

const locksOf = (schema: string) => ({
  listening: `hashtext('weft listening'), hashtext('${schema}')`,
  committing: `hashtext('weft committing'), hashtext('${schema}')`
})

/**
 * An expression that says whether any process may be listening. Evaluate it in the transaction that makes a commit
 * visible. `schema` is quoted.
 */
export const mayHaveListeners = (schema: string): string => {
  const { committing, listening } = locksOf(schema)
  return `case
    when not pg_try_advisory_xact_lock_shared(${committing}) then true
    when pg_try_advisory_lock(${listening}) then not pg_advisory_unlock(${listening})
    else true end`
}

/**
 * Registers this session as a listener until it ends. After this statement, each commit is either visible already, or
 * will find the listener.
 */
export const registerListenerSql = (schema: string): string => {
  const { committing, listening } = locksOf(schema)
  return `select ${setLockTimeout(registerTimeout)} as timeout, pg_backend_pid() as pid,
    pg_advisory_lock_shared(${listening})::text as listening, pg_advisory_xact_lock(${committing})::text as waited`
}
