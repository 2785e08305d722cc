/** The customers' page. */
import { useAtom, useAtomValue } from "@effect/atom-react"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import { StrictMode } from "react"
import { createRoot } from "react-dom/client"
import { dollars } from "../src/model.ts"
import { client, pay } from "./client.ts"

const Account = () =>
  AsyncResult.match(useAtomValue(client.query("account", {})), {
    onInitial: () => <h1>Loading…</h1>,
    onFailure: () => <p role="alert">We can't show your account.</p>,
    onSuccess: ({ value, waiting }) => <h1 aria-busy={waiting}>{`${value.name}, you owe ${dollars(value.owed)}`}</h1>
  })

const Invoices = () => {
  const [list, loadMore] = useAtom(client.pages("myInvoices", {}))
  const [payment, startPayment] = useAtom(pay)
  if (AsyncResult.isFailure(list)) return <p role="alert">We can't show your invoices.</p>
  const { entries, hasMore } = AsyncResult.getOrElse(list, () => ({ entries: [], hasMore: false }))
  return (
    <>
      {AsyncResult.isFailure(payment) && <p role="alert">We could not confirm your payment.</p>}
      <table aria-busy={list.waiting}>
        <tbody>
          {entries.map(({ cents, id, status }) => (
            <tr key={id}>
              <th>Invoice {id}</th>
              <td>{dollars(cents)}</td>
              <td>{status === "open" ? <button onClick={() => startPayment({ id, cents })}>Pay</button> : status}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {hasMore && (
        <button disabled={list.waiting} onClick={() => loadMore()}>
          Load more
        </button>
      )}
    </>
  )
}

const App = () => {
  const connection = useAtomValue(client.connection)
  return connection === "denied" ? (
    <form method="post" action="/login">
      <input name="email" type="email" aria-label="Email" placeholder="Email" required />
      <button>Send me a link</button>
    </form>
  ) : (
    <>
      <form method="post" action="/logout">
        <button>Log out</button> <output>{connection === "reconnecting" && "Reconnecting…"}</output>
      </form>
      <Account />
      <Invoices />
    </>
  )
}

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <App />
  </StrictMode>
)
