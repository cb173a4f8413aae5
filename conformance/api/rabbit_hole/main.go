// Sets, reads or deletes a policy with rabbit-hole, and converts its values as Terraform's provider does.
//
//	policies URL put|get|delete < RESOURCE
//
// The resource is a policy in JSON whose definition has only texts. put and get print what the broker returns.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"

	rabbithole "github.com/michaelklishin/rabbit-hole/v3"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	client := must(rabbithole.NewClient(os.Args[1], "guest", "guest"))
	var policy rabbithole.Policy
	must(0, json.NewDecoder(os.Stdin).Decode(&policy))
	switch os.Args[2] {
	case "delete":
		must(client.DeletePolicy(policy.Vhost, policy.Name))
		return
	case "put":
		for key, text := range policy.Definition {
			if number, err := strconv.ParseInt(text.(string), 10, 64); err == nil {
				policy.Definition[key] = number
			}
		}
		must(client.PutPolicy(policy.Vhost, policy.Name, policy))
	}
	stored := must(client.GetPolicy(policy.Vhost, policy.Name))
	for key, value := range stored.Definition {
		if number, isNumber := value.(float64); isNumber {
			stored.Definition[key] = strconv.FormatFloat(number, 'f', -1, 64)
		}
	}
	fmt.Println(string(must(json.Marshal(stored))))
}
