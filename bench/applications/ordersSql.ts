/** Orders and payments in SQL, written by hand for each database. In columns, w, d, c, o and i are the ids. */
import { DatabaseSync, type SQLInputValue, type StatementSync } from "node:sqlite"
import { CALLERS } from "../support/callers.ts"
import { type Isolation, sqlPool } from "../support/pg.ts"
import { CUSTOMERS, DISTRICTS, filler, ITEMS, restock, type Shop, type Totals, WAREHOUSES } from "./ordersModel.ts"

type Row = Readonly<Record<string, unknown>>

/** `clustered` ends the definition of each table whose rows are small. */
const tables = (clustered: string): string => `
  create table warehouse (w int primary key, tax int, ytd bigint, address text);
  create table district (w int, d int, tax int, ytd bigint, next int, address text, primary key (w, d)) ${clustered};
  create table customer (w int, d int, c int, discount int, balance bigint, ytd bigint, payments int, data text,
    primary key (w, d, c));
  create table item (i int primary key, price int, data text) ${clustered};
  create table stock (w int, i int, quantity int, ytd int, orders int, data text, primary key (w, i));
  create table orders (w int, d int, o int, c int, lines int, at bigint, primary key (w, d, o)) ${clustered};
  create table new_order (w int, d int, o int, primary key (w, d, o)) ${clustered};
  create table order_line (w int, d int, o int, n int, i int, supplier int, quantity int, amount int, info text,
    primary key (w, d, o, n)) ${clustered};
  create table history (w int, d int, c int, amount int, at bigint);
  create table ids (n int);
  with recursive r(n) as (select 1 union all select n + 1 from r where n < ${ITEMS}) insert into ids select n from r;
  insert into warehouse select n, 7, 0, '${filler(70)}' from ids where n <= ${WAREHOUSES};
  insert into district select w, n, 5, 0, 1, address from warehouse, ids where n <= ${DISTRICTS};
  insert into customer select w, d, n, 3, 0, 0, 0, '${filler(500)}' from district, ids where n <= ${CUSTOMERS};
  insert into item select n, 100 + n, '${filler(60)}' from ids;
  insert into stock select w, n, 50, 0, 0, '${filler(280)}' from warehouse, ids;`

const totalsBy = async (firstRow: (query: string) => Promise<Row | undefined>): Promise<Totals> => {
  const all = (...queries: ReadonlyArray<string>) =>
    Promise.all(queries.map(async (query) => Number(Object.values((await firstRow(`select ${query}`))!)[0])))
  return {
    money: await all(
      "sum(ytd) from warehouse",
      "sum(ytd) from district",
      "sum(amount) from history",
      "sum(ytd) from customer"
    ),
    orders: await all("sum(next - 1) from district", "count(*) from orders", "count(*) from new_order"),
    lines: await all("sum(lines) from orders", "count(*) from order_line", "sum(orders) from stock")
  }
}

/** Prepared statements, and a sync for each commit. */
export const sqliteShop = (path: string): Shop => {
  const db = new DatabaseSync(path)
  db.exec("pragma journal_mode = wal; pragma synchronous = full; pragma cache_size = -65536")
  const prepared = new Map<string, StatementSync>()
  const sql = (query: string, ...values: ReadonlyArray<SQLInputValue>): Row | undefined => {
    if (!prepared.has(query)) prepared.set(query, db.prepare(query))
    return prepared.get(query)!.get(...values)
  }
  let transactions = 0
  const transact = async (body: () => boolean): Promise<boolean> => {
    transactions++
    sql("begin immediate")
    const isDone = body()
    sql(isDone ? "commit" : "rollback")
    return isDone
  }
  return {
    counts: () => ({ attempts: transactions, batches: transactions }),
    load: async () => db.exec(`begin; ${tables("without rowid")} commit`),
    totals: () => totalsBy(async (query) => sql(query)),
    order: ({ customer: c, district: d, lines, warehouse: w }) =>
      transact(() => {
        sql("select tax from warehouse where w = ?", w)
        const district = sql("update district set next = next + 1 where w = ? and d = ? returning next, tax", w, d)!
        const o = Number(district["next"]) - 1
        sql("select discount from customer where w = ? and d = ? and c = ?", w, d, c)
        sql("insert into orders values (?, ?, ?, ?, ?, ?)", w, d, o, c, lines.length, Date.now())
        sql("insert into new_order values (?, ?, ?)", w, d, o)
        return lines.every(({ item: i, quantity, supplier }, n) => {
          const item = sql("select price, data from item where i = ?", i)
          if (item === undefined) return false
          const stock = sql("select quantity, data from stock where w = ? and i = ?", supplier, i)!
          const take = "update stock set quantity = ?, ytd = ytd + ?, orders = orders + 1 where w = ? and i = ?"
          sql(take, restock(Number(stock["quantity"]), quantity), quantity, supplier, i)
          const line = [i, supplier, quantity, Number(item["price"]) * quantity, String(stock["data"]).slice(0, 24)]
          sql("insert into order_line values (?, ?, ?, ?, ?, ?, ?, ?, ?)", w, d, o, n, ...line)
          return true
        })
      }),
    pay: ({ amount, customer: c, district: d, home, warehouse: w }) =>
      transact(() => {
        sql("update warehouse set ytd = ytd + ? where w = ? returning address", amount, w)
        sql("update district set ytd = ytd + ? where w = ? and d = ? returning address", amount, w, d)
        const charge = `update customer set balance = balance - ?, ytd = ytd + ?, payments = payments + 1
          where w = ? and d = ? and c = ? returning data`
        sql(charge, amount, amount, home, d, c)
        sql("insert into history values (?, ?, ?, ?, ?)", w, d, c, amount, Date.now())
        return true
      })
  }
}

const takeAllLines = `
  with taken as (
    update stock s
    set quantity = s.quantity - l.q + case when s.quantity - l.q >= 10 then 0 else 91 end,
      ytd = ytd + l.q, orders = orders + 1
    from unnest($4::int[], $5::int[], $6::int[]) with ordinality l(w, i, q, n)
    where s.w = l.w and s.i = l.i returning l.*, s.data)
  insert into order_line
  select $1, $2, $3, n, i, w, q, q * (select price from item where i = taken.i), left(data, 24) from taken
  returning amount`

/**
 * Prepared statements, a connection for each terminal, one statement for all lines. A row that changes is read by its
 * `update`, which locks it as `for update` would. So both levels of isolation give the right results.
 */
export const postgresShop = (port: number, isolation: Isolation): Shop => {
  const { counts, pool, transact } = sqlPool(port, CALLERS, isolation)
  return {
    counts,
    load: async () => void (await pool.query(`${tables("")} analyze item, stock, customer`)),
    totals: () => totalsBy(async (query) => (await pool.query<Row>(query)).rows[0]),
    order: ({ customer: c, district: d, lines, warehouse: w }) =>
      transact(async (sql) => {
        const [row] = await sql("update district set next = next + 1 where w = $1 and d = $2 returning next, tax", w, d)
        const o = Number(row!["next"]) - 1
        await sql(
          "select tax, discount from warehouse join customer using (w) where w = $1 and d = $2 and c = $3",
          w,
          d,
          c
        )
        // All terminals lock the stock in the same order, which avoids deadlocks.
        const sorted = lines.toSorted((a, b) => a.supplier - b.supplier || a.item - b.item)
        const columns = (["supplier", "item", "quantity"] as const).map((name) => sorted.map((line) => line[name]))
        if ((await sql(takeAllLines, w, d, o, ...columns)).length < lines.length) return false
        const insert = `with o as (insert into orders values ($1, $2, $3, $4, $5, $6))
          insert into new_order values ($1, $2, $3)`
        await sql(insert, w, d, o, c, lines.length, Date.now())
        return true
      }),
    pay: ({ amount, customer: c, district: d, home, warehouse: w }) =>
      transact(async (sql) => {
        await sql("insert into history values ($1, $2, $3, $4, $5)", w, d, c, amount, Date.now())
        const charge = `update customer set balance = balance - $1, ytd = ytd + $1, payments = payments + 1
          where w = $2 and d = $3 and c = $4 returning data`
        await sql(charge, amount, home, d, c)
        await sql("update district set ytd = ytd + $1 where w = $2 and d = $3 returning address", amount, w, d)
        // The hottest row comes last, so that its lock is held for the shortest time.
        await sql("update warehouse set ytd = ytd + $1 where w = $2 returning address", amount, w)
        return true
      })
  }
}
