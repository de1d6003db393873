// Uses a Kafka broker with Sarama, which chooses the versions of its requests without asking the broker.
//
//	sarama_client ADDRESS KAFKA-VERSION
//
// It creates a topic that is named after the version, and prints what it finds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/Shopify/sarama"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[Value any](value Value, err error) Value {
	check(err)
	return value
}

// A member of a group that leaves after one record, and commits it.
type member struct{}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	message := <-claim.Messages()
	fmt.Println("consumed", string(message.Value))
	session.MarkMessage(message, "")
	return nil
}

func main() {
	brokers, topic := os.Args[1:2], os.Args[2]
	config := sarama.NewConfig()
	config.Version = must(sarama.ParseKafkaVersion(os.Args[2]))
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	admin := must(sarama.NewClusterAdmin(brokers, config))
	retention := "3600000"
	settings := map[string]*string{"retention.ms": &retention}
	check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1, ConfigEntries: settings}, false))

	producer := must(sarama.NewSyncProducer(brokers, config))
	for _, value := range []string{"first", "second"} {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)})
		check(err)
	}
	for range [2]int{} {
		group := must(sarama.NewConsumerGroup(brokers, topic, config))
		check(group.Consume(context.Background(), []string{topic}, member{}))
		check(group.Close())
	}
	offsets := must(admin.ListConsumerGroupOffsets(topic, map[string][]int32{topic: {0}}))
	fmt.Println("committed", offsets.GetBlock(topic, 0).Offset)

	// The listing has the settings that are not defaults.
	for name := range must(admin.ListTopics())[topic].ConfigEntries {
		fmt.Println("listed", name)
	}
	check(admin.DeleteTopic(topic))
}
