import { describeOperator, files } from "./operator.ts"
import { editor } from "./suites/editor.ts"

describeOperator("the editor of an entry", files, editor)
