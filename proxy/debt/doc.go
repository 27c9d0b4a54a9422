// Package debt removes the old values of writes that have failed at a proxy. docs/design/proxy.md has the reasons for its rules.
//
// If a write fails that was to discard the value of its key, the port owes the removal of that value: a [Debt]. Each port has a
// [Book], which keeps its debts in memory and in files, and pays them. The package knows neither commands nor controllers. Its caller
// says which debts to record, and supplies the connections for the payments.
//
//	debt.go        a debt, and the login that pays it
//	options.go     what a book gets from its port
//	memory.go      the debts in memory
//	view.go        those that concern the keys of one user
//	losses.go      the debts that are given up
//	ledger.go      the debts on disk, with package debtfile; ledger_pass.go does the I/O
//	book.go        Book, which joins these
//	payment.go     removes old values
//
// # Example
//
// "delete k" fails, as there is no quorum. The session calls [Book.Owe], and awaits the [Pass] that syncs the debt before it tells its
// client. [Book.PayAll] tries again and again to remove the value. If a client sends "get k" before that has succeeded, its session
// finds the debt with [View.Due], and calls [Book.Pay] itself. The get is sent only once the debt has ended.
package debt
