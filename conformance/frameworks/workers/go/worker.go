// An ordinary amqp091-go worker with Recovery. Each job has a goroutine and calls the bank, which the test plays
// (support/framework_rig.py). After SIGTERM the worker finishes its jobs and closes its connection.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func handle(delivery amqp.Delivery) error {
	bank, err := net.Dial("tcp", "127.0.0.1:"+os.Getenv("BANK_PORT"))
	if err != nil {
		return err
	}
	defer bank.Close()
	earlier, _ := delivery.Headers["x-delivery-count"].(int64)
	fmt.Fprintf(bank, "%s %s %d\n", os.Getenv("WORKER"), delivery.Body, earlier+1)
	answer, err := io.ReadAll(bank)
	if err == nil && string(answer) != "ok" {
		return fmt.Errorf("the bank does not answer: %s", strings.ReplaceAll(string(answer), "HALF", "\xf0\x9f"))
	}
	return err
}

func work(delivery amqp.Delivery) {
	err := handle(delivery)
	if err == nil {
		err = delivery.Ack(false) // printed[1]
	} else {
		err = delivery.Nack(false, true) // printed[2]
	}
	if err != nil {
		log.Print(err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	// The default of 5 s between tries would only make the tests slower.
	tries := &amqp.ReconnectionConfig{MaxRetryCount: 300, RetryInterval: 200 * time.Millisecond}
	config := amqp.Config{Recovery: &amqp.Recovery{ReconnectionConfig: tries}}
	connection, err := amqp.DialConfig(os.Getenv("AMQP_URL"), config)
	check(err)
	defer connection.Close()
	channel, err := connection.Channel()
	check(err)
	arguments := amqp.Table{}
	if os.Getenv("PRIORITIES") != "" {
		arguments["x-max-priority"] = 9
	}
	_, err = channel.QueueDeclare("orders", true, false, false, false, arguments)
	check(err)
	err = channel.Qos(10, 0, false) // printed[0]
	check(err)
	deliveries, err := channel.ConsumeWithContext(stopping, "orders", "", false, false, false, false, nil)
	check(err)
	var jobs sync.WaitGroup
	for delivery := range deliveries {
		jobs.Go(func() { work(delivery) })
	}
	jobs.Wait()
}
