/** The customers' page: the login, the logout, and the state of the connection. */
import { useAtomRefresh, useAtomSet, useAtomValue } from "@effect/atom-react"
import { StrictMode, useEffect, useState } from "react"
import { createRoot } from "react-dom/client"
import { client, logout, pay } from "./client.ts"
import { Button, Confirm } from "./Confirm.tsx"
import { Account, Invoices } from "./Invoices.tsx"

const notices = {
  connected: "",
  connecting: "Connecting…",
  reconnecting: "No connection. Reconnecting…",
  unavailable: "Our service is not responding. We keep trying…",
  outdated: "This page has a new version. Please reload it."
}

const LogOut = () => {
  const [pending, logOut] = [useAtomValue(pay.pending), useAtomSet(logout)]
  const [isAsking, setAsking] = useState(false)
  const fates = pending.map(({ isSent, payload: { id } }) =>
    isSent ? `Your payment of invoice ${id} may not have reached us. ` : `Invoice ${id} will not be paid. `
  )
  return (
    <>
      <Button onPress={() => (pending.length > 0 ? setAsking(true) : logOut())}>Log out</Button>
      {isAsking && (
        <Confirm action="Log out now" onConfirm={logOut} onClose={() => setAsking(false)}>
          {fates}Log out?
        </Confirm>
      )}
    </>
  )
}

/** If the session ends, pending payments would wait for the next login, perhaps for days. This drops them. */
const DroppedPayments = () => {
  const [pending, reconnect] = [useAtomValue(pay.pending), useAtomRefresh(client.runtime)]
  const isDenied = useAtomValue(client.connection) === "denied"
  const [ids, setIds] = useState("")
  useEffect(() => {
    if (!isDenied || pending.length === 0) return
    setIds(pending.map(({ payload }) => payload.id).join(", "))
    reconnect()
  }, [isDenied, pending, reconnect])
  return (
    ids && <p role="alert">Your session ended while you were paying invoice {ids}. Check whether it is still open.</p>
  )
}

const App = () => {
  const [connection, loggingOut] = [useAtomValue(client.connection), useAtomValue(logout)]
  if (loggingOut === "sending") return <output>Logging out…</output>
  if (loggingOut === "retrying")
    return <p role="alert">You are not logged out yet, because we can't reach our service. Keep this page open.</p>
  return connection === "denied" ? (
    <form method="post" action="/login">
      <input name="email" inputMode="email" autoComplete="email" aria-label="Email" placeholder="Email" required />
      <button>Send me a link</button>
    </form>
  ) : (
    <>
      <header>
        <LogOut />
        <output>{notices[connection]}</output>
      </header>
      <Account />
      <Invoices />
    </>
  )
}

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <DroppedPayments />
    <App />
  </StrictMode>
)
