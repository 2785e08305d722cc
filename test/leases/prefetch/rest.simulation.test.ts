/** The columns and seeds that `law.simulation.test.ts` leaves out. */
import { prefetchSuite } from "./suite.ts"

prefetchSuite("rest")
