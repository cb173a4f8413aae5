// Fails in the way that its argument names.
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	_, err := os.Open("rates/4711.csv")
	switch os.Args[1] {
	case "chain":
		for _, step := range []string{"read the table of exchange rates", "convert the amount to the customer's currency",
			"prepare the request to the payment provider", "charge order 4711", "handle a delivery from payments"} {
			err = fmt.Errorf("%s: %w", step, err)
		}
	case "join":
		err = errors.Join(err, errors.New("rollback failed"))
	case "panic":
		var rates map[string]int
		rates["CHF"] = 1
	case "logged":
		fmt.Println("charging order 4711")
		panic(err)
	}
	fmt.Println(err)
}
