/** The suites of the domain on PostgreSQL. `WEFT_SCALE=full`: also behind PgBouncer. */
import { onPgBouncer, onPostgres, type OnPostgres } from "../services/onPostgres.ts"
import { storeSuites } from "../services/storeSuites.ts"

let namespaces = 0

const suites = ({ url }: OnPostgres): void => storeSuites(() => `${url()}?pollMillis=10&namespace=test${++namespaces}`)

onPostgres("on PostgreSQL", suites)
if (process.env["WEFT_SCALE"] === "full") onPgBouncer("behind PgBouncer", suites)
