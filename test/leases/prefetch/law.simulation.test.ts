/** What a worker promises although it prefetches: the sample that runs for each change. */
import { prefetchSuite } from "./suite.ts"

prefetchSuite("sample")
