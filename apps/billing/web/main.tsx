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
  const elsewhere = useAtomValue(client.pendingInOtherTabs)
  const [isAsking, setAsking] = useState(false)
  const fates = pending.map(({ isSent, payload: { id } }) =>
    isSent ? `Your payment of invoice ${id} may not have reached us. ` : `Invoice ${id} will not be paid. `
  )
  if (elsewhere > 0)
    fates.push(
      `${elsewhere > 1 ? `${elsewhere} payments in other tabs` : "A payment in another tab"} may not reach us. `
    )
  return (
    <>
      <Button onPress={() => (fates.length > 0 ? setAsking(true) : logOut())}>Log out</Button>
      {isAsking && (
        <Confirm action="Log out now" onConfirm={logOut} onClose={() => setAsking(false)}>
          {fates}Log out?
        </Confirm>
      )}
    </>
  )
}

/** Tells of the payments that a logout has dropped. It names no invoice, because the next customer may read it. */
const DroppedPayments = () => {
  const [pending, reconnect] = [useAtomValue(pay.pending), useAtomRefresh(client.runtime)]
  const isDenied = useAtomValue(client.connection) === "denied"
  // If the session ends by itself, pending payments would wait for the next login, perhaps for days. This drops them.
  useEffect(() => {
    if (isDenied && pending.length > 0) reconnect()
  }, [isDenied, pending, reconnect])
  return (
    useAtomValue(client.droppedMutations) > 0 && (
      <p role="alert">A payment was interrupted. Check whether its invoice is still open.</p>
    )
  )
}

const LogIn = () => (
  <form method="post" action="/login">
    <h1>Log in</h1>
    <p>To see and pay your invoices, ask for a link by email.</p>
    <label htmlFor="email">Email</label>
    <input id="email" name="email" inputMode="email" autoComplete="email" autoCapitalize="none" required />
    <button>Send me a link</button>
  </form>
)

const App = () => {
  const [connection, loggingOut] = [useAtomValue(client.connection), useAtomValue(logout)]
  if (loggingOut === "sending") return <output>Logging out…</output>
  if (loggingOut === "retrying")
    return <p role="alert">You are not logged out yet, because we can't reach our service. Keep this page open.</p>
  if (connection === "denied") return <LogIn />
  return (
    <>
      <header>
        <LogOut />
        <output>{notices[connection]}</output>
      </header>
      <Account />
      {/* Each new client begins with "connecting", and may have another customer. No question must outlast that. */}
      {connection !== "connecting" && <Invoices />}
    </>
  )
}

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <DroppedPayments />
    <App />
  </StrictMode>
)
