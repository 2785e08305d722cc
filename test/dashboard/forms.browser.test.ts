import { describeOperator, files } from "./operator.ts"
import { forms } from "./suites/forms.ts"

describeOperator("the forms of the editor's fields", files, forms)
