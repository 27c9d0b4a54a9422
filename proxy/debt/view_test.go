package debt

import (
	"slices"
	"testing"
)

func TestDebtOfOneApplicationSparesTheKeysOfAnother(t *testing.T) {
	for _, c := range []struct {
		own, debtor, reader string
		counts              bool
	}{
		{"", "app/shop", "app/blog", false},
		{"app/shop", "", "app/blog", false},
		{"app/shop", "app/blog", "", false},
		{"app/shop", "", "app/shop", true},
		{"app/shop", "app/shop@realm", "", true},
		{"", "shop", "app/shop", true}, // the port may have the namespace shop
		{"", "app/shop", "", true},
	} {
		b := NewBook(Options{OwnUser: c.own, Memory: 1 << 10, Counts: new(Counts)})
		b.Owe(Login{User: c.debtor}, Debt{Key: "k"})
		view, key := b.ViewOf(c.reader), []byte("k")
		if has, due := view.Has(key), view.Due(slices.Values([][]byte{key})); has != c.counts || (len(due) > 0) != c.counts {
			t.Errorf("%+v: the key is withheld: %v; the debts to pay are %v", c, has, due)
		}
	}
}
